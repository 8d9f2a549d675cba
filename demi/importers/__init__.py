"""Import the recordings of other tools as traces, and read API descriptions.

Such files are often incomplete, so each reader returns what it could read together with notes on what
it could not; only a file with nothing usable is an error. Other packages add formats through entry
points.
"""
