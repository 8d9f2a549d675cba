"""Adapters that run an OpenFlow controller, either in process or as a child process."""
