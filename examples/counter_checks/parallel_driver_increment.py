#!/usr/bin/env python3
"""Add 1 to the counter, by reading it and writing it back."""

from helper_client import call

call("PUT", f"/{call('GET')['value'] + 1}")
