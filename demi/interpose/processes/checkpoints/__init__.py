"""Checkpoints of whole clusters of processes, from which runs with a common beginning branch.

Between two steps every thread is stopped at a system call, and sockets, timers and futex queues are
Python objects. The kernel therefore holds little more than memory, registers and files.

- `branching.py` is the world that the scheduler drives. It decides when to take and restore checkpoints.
- `cluster.py` takes and restores one checkpoint. Its parts are the Python objects (`objects.py`), the
  files (`files.py`) and the processes (`frozen.py`, with `descriptors.py` and `memory.py`).
- `injection.py` makes a stopped thread execute system calls for demi.
"""
