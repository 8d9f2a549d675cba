"""Relay the connections of workers to the database copies, one statement at a time."""
