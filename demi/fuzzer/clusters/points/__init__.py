"""Derive the fault points of unmodified programs, and try each in a short run of its own.

`survey` takes the servers through their life, and notes each call that changes a disk; `request_log` notes
the requests of workers for it. `selection` and `request_selection` group these into points, and list the
trials. `trial` makes one of them, and `causes` groups the failures.
"""
