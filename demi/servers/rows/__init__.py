"""Save, read and restore the rows of a running database server.

A server has many tables and few rows after its start, so restoring the rows between two runs is about a
hundred times cheaper than another start. Each module talks to one kind of server through its ordinary
command-line client.
"""
