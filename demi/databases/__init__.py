"""Read statements, and copy, restore and compare the contents of PostgreSQL, MySQL, SQLite and Redis.

The database says what has changed. The text of a statement only says which schedules to try first.
"""
