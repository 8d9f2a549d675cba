"""Find a target and its settings."""
