"""The handlers of trapped system calls, one module per family.

A handler takes the thread and the six arguments. It returns the result as the kernel would, or None if
the thread must wait; after a wait it is called again from the beginning. Each family has a table of
handlers, and `table.py` joins them with the rows of `linux/calls.py`.

Core counts, memory sizes and randomness are the same on every machine and in every run, because
language runtimes adapt to them.
"""
