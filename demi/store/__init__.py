"""The findings database of a project, `.demi/demi.db`, which remembers searches and what they found.

Only the process that the user started writes, in short transactions, so concurrent searches lose
nothing and a killed one leaves what it had stored. Runs are not kept, only their findings. A search
is identified by its target, configuration and plan, so a later one can retry the seeds that failed,
or continue a killed one.

SQLite's default journal needs no second file for reading, so findings can be listed on a full disk
or in a read-only directory. The database may come from somebody else: its texts are escaped when
shown, and it never names a file outside its directory. It does name each finding's target, which
`demi again` and the other commands load, so it deserves the same trust as pyproject.toml.
"""
