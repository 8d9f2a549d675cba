"""Derive the fault points of unmodified servers, and try each in a short run of its own.

`survey` takes the servers through their life, and notes each call that changes a disk. `selection` groups
those calls into points, and lists the trials. `trial` makes one of them, and `causes` groups the failures.
"""
