"""Keep an application from reaching anything outside its run, with the help of the Linux kernel.

Landlock limits where a process may write, and a seccomp filter hands its connections to a supervisor.
Neither needs privileges, and both hold for compiled libraries and subprocesses. They protect against
accidents, such as a generated request that reaches a real database, not against hostile code.

Start with `child.py`, which confines a process, and `scope.py`, which decides when demi does so.
"""
