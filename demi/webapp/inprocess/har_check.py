"""The web application behind a recording of its requests: who repeats them, and with which data it begins.

Not here: recordings (`demi/importers/har.py`), whether they are explained (`demi/history`).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from demi.core.errors import TargetError
from demi.core.target import Target
from demi.history.serial import Scenario, SerialRun, ServiceRun
from demi.history.serial_invariant import Serial
from demi.importers.har import as_asked
from demi.importers.http_session import WORD, word_at
from demi.webapp.config import UNGRADED
from demi.webapp.inprocess.discovery import run_until_quiescent


class _RecordedIdsRun:
    """A `SerialRun` that replaces the identifiers the service generates with those of the recording."""

    def __init__(self, run: SerialRun) -> None:
        self._run = run

    def __call__(self, program: Scenario, order: tuple[int, ...], how: int) -> ServiceRun:
        """Run a scenario, and put the recording's values in place of those that its set-up generated."""
        run = self._run(program, order, how)
        said = {
            setup_request["at"]: {"body": answer.body}
            for setup_request, answer in zip(program.first, run.first, strict=True)
        }
        recorded = {}
        for request in program.first:
            for where, source in request["made"]:
                made = word_at(said, source)
                word = word_at(request, where)
                if made and word and not made.isdecimal():  # numbers also count other things
                    recorded[made] = word
        first = (
            replace(answer, body=_renamed(answer.body, recorded), asked=as_asked(request))
            for request, answer in zip(program.first, run.first, strict=True)
        )
        return replace(run, first=tuple(first))


def _renamed(value: object, names: Mapping[str, str]) -> object:
    """Replace words according to `names` in every string and key of a JSON value."""
    if isinstance(value, dict):
        return {_renamed(name, names): _renamed(child, names) for name, child in value.items()}
    if isinstance(value, list):
        return [_renamed(child, names) for child in value]
    if isinstance(value, str):
        return re.sub(WORD, lambda match: names.get(match[0], match[0]), value)
    return value


def repeats(target: Target, spec: str) -> SerialRun:
    """Return the function that runs recorded requests sequentially against a target's in-process web
    application; raise TargetError for any other target.

    `spec` is the target's name as the user gave it.
    """
    # A recording's generated ids are recognized because they differ between equal sequential runs.
    # In a graded run they would not, since each request then has a fixed random stream.
    config = {**target.defaults, UNGRADED: True}
    for invariant in target.invariants(config) if target.started is None else ():
        if (
            isinstance(invariant, Serial)
            and invariant.judge is not None
            and invariant.judge.run is not None
        ):
            return _RecordedIdsRun(invariant.judge.run)
    what = (
        "its data is in a database server, so it cannot be restarted for each order"
        if target.started is not None
        else "this is not a web application"
    )
    raise TargetError(
        what,
        where=spec,
        remedy="name an application that keeps its state in SQLite or in memory, such as app.main:app",
    )


def changed_since(target: Target, moment: float) -> str:
    """Return an initial SQLite file of the application that has rows and changed after `moment`, or "".

    `moment` is in seconds since 1970.
    """
    world: Any = target.make(dict(target.defaults))
    try:
        run_until_quiescent(world)
        databases = world.loop.threads.databases
        if not any(databases.tables(0).values()):
            return ""
        files = [Path(file) for file in databases.contents()]
        return next(
            (str(file) for file in files if file.is_file() and file.stat().st_mtime > moment), ""
        )
    finally:
        world.close()
