"""Check whether a stored finding still occurs with today's code."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from demi.core.errors import ExitCode
from demi.core.invariant import same_bug
from demi.engine.api import FEW

ENDS_PROCESS = "crash/ProcessDied"  # as `demi/fuzzer/run.py` names it


# ---- is it still there?

REPEATS = 5  # replays: enough for a majority where runs differ, and nothing where they do not

ORDERS = 200  # other orders of the same inputs, since a minimized run is only one


@dataclass(frozen=True, slots=True)
class Reproduction:
    """verdict: GONE, STILL or UNCLEAR of `demi/store/findings.py`, with the reason.

    remedy: of an error that left it unclear.  recorded: settings of the run that are not today's defaults;
    today: the words that choose these instead.
    """

    verdict: str
    reason: str
    remedy: str = ""
    recorded: str = ""
    today: tuple[str, ...] = ()


def recheck_finding(
    trace: Path,
    fingerprint: str,
    words: Sequence[str],
    folder: Path,
    environment: Mapping[str, str],
    seconds: float = 600.0,
) -> Reproduction:
    """Does a run still fail with the code that a process in `folder` and `environment` imports?"""
    from demi.store.findings import STILL, UNCLEAR

    replay = ["replay", str(trace), "--lenient", "--times", str(REPEATS), "--orders", str(ORDERS)]
    command = [
        sys.executable,
        "-P",
        "-m",
        "demi",
        "--json",
        *replay,
        *words,
    ]  # -P: not `folder` first
    try:
        done = subprocess.run(
            command, cwd=folder, env=dict(environment), capture_output=True, text=True,
            timeout=seconds, check=False,
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        return Reproduction(UNCLEAR, f"no answer within {seconds:.0f} s")
    told: dict[str, dict[str, Any]] = {}
    for line in done.stdout.splitlines():
        with suppress(ValueError):  # half a line of a process that was ended
            message = json.loads(line)
            told[message.get("about", message["type"])] = message
    answer, settings = _judged(told, fingerprint, done.returncode), told.get("settings")
    if settings is None or answer.verdict != STILL:
        return answer
    return replace(answer, recorded=settings["recorded"], today=tuple(settings["today"]))


def _judged(told: Mapping[str, Mapping[str, Any]], fingerprint: str, code: int) -> Reproduction:
    """What the messages of a replay say.  code: how its process ended."""
    from demi.store.findings import GONE, STILL, UNCLEAR

    if "summary" not in told and fingerprint == ENDS_PROCESS:
        return Reproduction(STILL, "its run ends the process")
    if "summary" not in told or code not in (ExitCode.OK, ExitCode.VIOLATION):
        error = told.get("error", {"what": f"the process ended with {code}", "remedy": ""})
        return Reproduction(UNCLEAR, str(error["what"]), str(error["remedy"]))
    replay, orders = told.get("replay"), told.get("orders")
    seen = told["summary"].get("fingerprint")
    if seen and same_bug(fingerprint, seen):
        if replay is None:  # its requests were sent anew
            return Reproduction(STILL, "its requests fail")
        if orders:
            return Reproduction(STILL, "in another order of its inputs")
        hits, tries = told["rate"]["hits"], told["rate"]["tries"]
        often = f" in {hits} of {tries} replays" if hits < tries else ""
        return Reproduction(STILL, f"its minimized run fails{often}")
    if seen:
        return Reproduction(UNCLEAR, f"its run now shows {seen}")
    if orders and orders["refused"]:
        return Reproduction(UNCLEAR, str(orders["refused"]))
    if replay is None:
        tried = orders["tried"] if orders else 0
        return Reproduction(GONE, f"its requests do not fail in any of {tried} orders")
    absent = replay["absent"]
    every = replay["used"] + len(absent)
    inputs = [name for name in absent if name.startswith("ext:")]
    if inputs:
        return Reproduction(UNCLEAR, f"the input {inputs[0]} is not possible here")
    if replay["used"] < FEW * every:
        return Reproduction(UNCLEAR, f"only {replay['used']} of its {every} events happen here")
    tried = f", nor do {orders['tried']} other orders of its inputs" if orders else ""
    return Reproduction(GONE, f"its minimized run does not fail{tried}")
