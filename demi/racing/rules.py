"""The versions of the rules by which a race is run and graded. A trace records its own in `rules`."""

STRICT_RULES = 1
"""Any difference from all sequential orders is a failure. Traces without the setting have these rules."""
GRADED_RULES = 2
"""The rules with grades, a random stream for each request, and stubs for outside services."""
COMMON_RULES = 3
"""The same excuses for every way of running an application, and one finding for each cause.

Under them, all web services of a Compose file are started.
"""
REFUSAL_RULES = 4
"""A refusal that always changes something, such as a count of wrong PINs, must do so in a race too.

SQLite's "database is locked" is a note where the code asks for a row lock, and so is a double logout.
The path to which a response redirects is compared. Only the requests of tests are raced under these rules.
"""
