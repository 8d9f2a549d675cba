"""Workloads for replicated systems.

The user gives the servers and a few operations. `workload` defines what a workload is, `kinds` has the
built-in ones, `client` is the program that runs one, and `builder` makes the target. The checkers are in
`history/workloads`.
"""
