"""The projects are the users' programs and tests, which only demi runs."""

collect_ignore = ["projects"]
