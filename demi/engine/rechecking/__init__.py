"""Decide whether a finding is fixed."""
