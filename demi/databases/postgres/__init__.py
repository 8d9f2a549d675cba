"""Copy, restore and compare the contents of PostgreSQL."""
