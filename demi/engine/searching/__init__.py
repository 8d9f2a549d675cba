"""Run a search, and process what it finds."""
