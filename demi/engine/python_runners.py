"""Recognize the test commands of Python, whose requests demi races inside their own process."""

from __future__ import annotations

import os
from collections.abc import Sequence

DJANGO_RUNNER = "demi.django_runner.RaceRunner"
_LAUNCHERS = "-m", "run", "exec", "--"


def with_races(
    command: Sequence[str], options: Sequence[str], pytest_options: Sequence[str]
) -> list[str] | None:
    """Return a command of pytest or of Django's runner with racing switched on, or None for any other.

    Args:
        command: The user's command, perhaps behind a launcher such as `uv run`.
        options: The options that both runners understand.
        pytest_options: Those that only pytest understands.
    """
    for index, word in enumerate(command):
        name, rest = os.path.basename(word), command[index + 1 :]
        if name in ("pytest", "py.test") and (not index or command[index - 1] in _LAUNCHERS):
            return [*command[: index + 1], "--demi-races", *options, *pytest_options, *rest]
        if name in ("manage.py", "django-admin", "django") and [*rest[:1]] == ["test"]:
            return [*command[: index + 2], "--testrunner", DJANGO_RUNNER, *options, *rest[1:]]
    return None
