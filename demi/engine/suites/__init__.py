"""Search the tests of a user's project."""
