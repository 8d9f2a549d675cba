"""Snapshots of a test's databases, private copies of them, and the proxies that lead workers there."""
