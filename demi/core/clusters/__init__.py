"""The part of this package that only real clusters need."""
