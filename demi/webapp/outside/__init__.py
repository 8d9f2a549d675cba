"""Stubs for the HTTP and mail services that an application calls. Nothing is sent for real."""
