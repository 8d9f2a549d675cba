"""Client histories, and the checkers for linearizability, isolation levels and serial equivalence.

A history is a list of invocations and responses. It needs no clock, because only two orders matter:
the order of one client's operations, and whether one operation finished before another started.

    self.journal = Journal()            # in a client
    self.journal.invoke("write", 1)     # before the first message is sent
    self.journal.ok()                   # or ok(value), fail(), info()

A model (`models.py`) specifies how an object behaves when operations run sequentially.
`invariants.py` checks histories during a run, and `readers.py` reads them from files.
"""
