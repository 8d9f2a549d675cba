"""The client of a workload, which runs as a node of the system under test.

`generators` choose operations, `schedule` decides when and logs them, and `threads` performs them through the
user's `functions`. `bundle.py` in the parent package joins these modules into one program, so they import
only each other, the standard library, and modules of demi that say so in their docstrings.

Stored traces contain the client's timers and lines. A change to either must increase `WORKLOAD_RULES`.
"""
