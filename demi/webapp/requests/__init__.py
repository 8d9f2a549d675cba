"""Generate valid requests from an API document: operations, values, dependencies and logins."""
