"""Ready-made workloads for replicated systems.

The user gives the servers and a few operations. `client` is the program that performs them, `ledger`
reads its log, `checks` holds the checker of each kind of workload, and `builder` makes the target.
"""
