"""Interception of the Python standard library that the asyncio and threads runtimes share."""
