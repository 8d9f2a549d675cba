"""Make the rows of the report of a race, which are the same for every way of running an application."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Sequence

from demi.core.secrets import MASK
from demi.history.report_rows import (
    CONCURRENT,
    RACE,
    RAISED,
    REQUEST,
    RESULT,
    SEQUENTIAL,
    SETUP,
    TEXT_MAX,
    Row,
)
from demi.history.serial import HttpResult
from demi.racing.anomaly import Anomaly, describe_response
from demi.racing.cause import Cause

PARTS_MAX = 4
FRAMES_MAX = 2
BODY_MAX = 2000
"""A command reads a longer body from a file."""
ORIGIN = "http://localhost:8000"
_SECRET_NAME = (
    r"pass(?:word|wd|phrase)|secret|token|api[-_]?key|auth|cookie|[cx]srf|signature|session"
)
_SECRET_KEY = rf"[\w-]*(?:{_SECRET_NAME})[\w-]*"
_SECRET_FIELD = re.compile(
    rf'("{_SECRET_KEY}": *")(?:[^"\\]|\\.)*|((?:^|[?&]){_SECRET_KEY}=)[^&]*', re.I
)
_USUAL_HEADERS = ("content-type", "accept", "accept-language", "if-match", "sec-fetch-site")
_IMPLIED_HEADERS = (
    *("host", "content-length", "user-agent", "accept-encoding", "connection"),
    *("sec-fetch-mode", "sec-fetch-dest", "sec-fetch-user"),
)


def describe_cause(cause: Cause, names: Sequence[str]) -> list[Row]:
    """Return the concurrent requests and their result, the same for a sequential run, and the race.

    `names` are what the report calls the concurrent requests.
    """
    anomaly = cause.anomaly
    values = {entry.part: entry.values for entry in anomaly.differences if entry.values}
    shown = [*values.items()][:PARTS_MAX]
    rows = [*_describe_responses(SETUP, anomaly.seen.first)]
    rows += _describe_responses(CONCURRENT, anomaly.seen.at_once)
    rows += [(RESULT, part, seen) for part, (seen, _) in shown]
    rows += _describe_responses(
        SEQUENTIAL, [anomaly.expected.at_once[index] for index in anomaly.order]
    )
    if len(anomaly.order) < len(anomaly.scenario.at_once):
        rows.append((SEQUENTIAL, "(without the requests that did not succeed)", ""))
    rows += [(RESULT, part, expected) for part, (_, expected) in shown]
    rows += [
        (RAISED, f"{names[index]}: {error.text}", "")
        for index, error in anomaly.seen.errors.items()
    ]
    rows += [
        (
            RACE,
            f"{names[entry.request]}: {' < '.join(entry.frames[:FRAMES_MAX])}".removesuffix(": "),
            " ".join(entry.sql.split()),
        )
        for entry in cause.statements
    ]
    return [(label, left[:TEXT_MAX], right[:TEXT_MAX]) for label, left, right in rows]


def _describe_responses(label: str, results: Sequence[HttpResult | None]) -> Iterator[Row]:
    """Yield a report row with the request and the response of each result."""
    for result in results:
        if result is not None:
            yield label, result.asked or result.operation, describe_response(result)


def describe_generated_requests(anomaly: Anomaly) -> list[Row]:
    """Return the commands that send the concurrent requests of a generated scenario."""
    commands = []
    for request, result in zip(anomaly.scenario.at_once, anomaly.seen.at_once, strict=True):
        if result is not None and not result.is_job and result.asked.count(" "):
            method, target, body = [*result.asked.split(" ", 2), ""][:3]
            headers = [(name, str(value)) for name, value in request.get("headers", {}).items()]
            if request.get("cookies"):
                headers.append(("cookie", MASK))
            if body:
                headers.append(("content-type", request.get("form") or "application/json"))
            commands.append(curl_command(method, target, headers, body))
    return request_rows(commands)


def request_rows(commands: Iterable[str]) -> list[Row]:
    """Return a row for each different command."""
    return [(REQUEST, command, "") for command in dict.fromkeys(commands)]


def curl_command(method: str, target: str, headers: Iterable[tuple[str, str]], body: str) -> str:
    """Return a command that sends a request to a development server, with its credentials masked."""

    def masked(text: str) -> str:
        """Mask the fields of JSON, of a form or of a query whose names suggest a secret."""
        return _SECRET_FIELD.sub(lambda found: (found[1] or found[2]) + MASK, text)

    words = ["curl", "-g"] if re.search(r"[\[\]{}]", target) else ["curl"]
    words += ["-X", method, ORIGIN + masked(target)]
    for name, value in headers:
        if (
            value
            and name.lower() not in _IMPLIED_HEADERS
            and (name.lower(), value) != ("accept", "*/*")
        ):
            # Any header that is not known to be harmless may be how the application's users log in.
            words += ["-H", f"{name}: {value if name.lower() in _USUAL_HEADERS else MASK}"]
    if body and len(body) <= BODY_MAX and body.isprintable() and "\ufffd" not in body:
        words += ["--data-raw", masked(body)]
    elif body:
        words += ["--data-binary", "@FILE_WITH_THE_BODY"]
    return shlex.join(words)
