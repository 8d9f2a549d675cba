"""The reasons for which an expression has no value."""

from __future__ import annotations


class NoValue(Exception):
    """There is none in this state of the program. `problem` is a value of `question.Problem`."""

    problem = "failed"


class Invalid(NoValue):
    """There is none in this scope, or demi cannot compute it, whatever the state of the program."""

    problem = "invalid"


class SideEffect(NoValue):
    """The expression would change the program."""

    problem = "changes"
