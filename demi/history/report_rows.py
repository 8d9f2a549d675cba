"""The labels of the rows in the report of a race or an anomaly, which traces store and the views read."""

Row = tuple[str, str, str]
"""A label, a request or place, and its response or content."""

TEXT_MAX = 500
"""The most characters of a request, response or table that a report contains."""

SETUP = "setup"
CONCURRENT = "concurrent"
SEQUENTIAL = "sequential"
RESULT = "  result"
RACE = "race"
"""A racing statement, with the request and the source lines that sent it."""
RAISED = "raised"
DATABASE = "database"
CAVEAT = "caveat"
ALSO = "also"
REMARKS = RAISED, DATABASE, CAVEAT, ALSO
"""The rows that hold a sentence."""
ANOMALY = "anomaly"
"""The plain name of a transactional anomaly, where the violation's own text has to stay as it is stored."""
REQUEST = "request"
"""A shell command that sends one of the racing requests."""
