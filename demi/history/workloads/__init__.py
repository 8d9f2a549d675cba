"""Judge the history of a workload's clients.

`ledger` follows a run and knows whether its servers have recovered. `checker` is the base of the checkers,
of which each kind of workload has one in a module of its own.
"""
