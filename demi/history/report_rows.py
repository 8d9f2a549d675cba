"""The labels of the rows in the report of a race. Traces store them, and the views read them."""

Row = tuple[str, str, str]
"""A label, a request or place, and its response or content."""

TEXT_MAX = 500
"""The most characters of a request, response or table that a report contains."""

SETUP, CONCURRENT, SEQUENTIAL, RESULT = "setup", "concurrent", "sequential", "  result"
RACE = "race"
"""A racing statement, with the request and the source lines that sent it."""
RAISED, DATABASE, CAVEAT, ALSO = "raised", "database", "caveat", "also"
REMARKS = RAISED, DATABASE, CAVEAT, ALSO
"""The rows that hold a sentence."""
REQUEST = "request"
"""A shell command that sends one of the racing requests."""
