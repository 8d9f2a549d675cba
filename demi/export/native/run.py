"""Repeat the finding in this folder on the real kernel. README.md says what that shows.

This file is copied into exported folders, so it imports only the standard library and its neighbours.
Each attempt is this script again, as the first process of new namespaces.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path
from typing import Any

from demi.export.native.attempt import (
    ACTIONS,
    ANOTHER,
    MISSED,
    NOT_READY,
    PASSES,
    UNJUDGED,
    Attempt,
    find_program,
    list_releases,
)
from demi.export.native.events import OF_CLIENTS
from demi.export.native.namespaces import NamespaceError, find_obstacle, isolated
from demi.export.native.real_values import fill_plan

PLAN_FILE = "plan.json"
PACES = 0.25, 1.0
"""The attempts take turns with these multiples of the clients' period. Busier clients hit short windows."""
REPRODUCED = 1
UNUSABLE = 2
INCONCLUSIVE = 5
INTERRUPTED = 130


def main(folder: Path) -> int:
    parser = argparse.ArgumentParser(description="Repeat this finding on the real kernel.")
    parser.add_argument("-n", "--attempts", type=int, default=5, help="by default 5")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.attempts < 1:
        parser.error("--attempts must be at least 1")
    try:
        plan = _read_plan(folder / PLAN_FILE)
        if options.inside:
            plan = fill_plan(plan)
            print(json.dumps(Attempt(plan, folder, **json.loads(options.inside)).run()), flush=True)
            return 0
        _require_machine(plan, folder)
        for number in signal.SIGTERM, signal.SIGHUP:
            signal.signal(number, signal.default_int_handler)
        return _repeat(plan, folder, options.attempts)
    except NamespaceError as error:
        print(f"error: {error}", file=sys.stderr)
        return UNUSABLE
    except OSError as error:  # Python's own exit code would say that the finding was reproduced.
        print(f"error: {error}; an attempt needs to read and write in {folder}", file=sys.stderr)
        return UNUSABLE
    except KeyboardInterrupt:
        return INTERRUPTED
    except Exception as error:
        traceback.print_exc()
        print(f"error: {error!r}; is there a mistake in {PLAN_FILE}?", file=sys.stderr)
        return UNUSABLE


def _read_plan(path: Path) -> dict[str, Any]:
    """Read the plan, which people edit. Raises NamespaceError if it is no JSON or has an unknown name."""
    try:
        plan: dict[str, Any] = json.loads(path.read_bytes())
    except ValueError as error:
        raise NamespaceError(f"{path} is not valid JSON: {error}") from None
    for number, fault in enumerate(plan.get("faults", ()), 1):
        if fault["do"] not in ACTIONS:
            known = ", ".join(ACTIONS)
            raise NamespaceError(f"fault {number} in {path} is {fault['do']!r}, not one of {known}")
        for name in filter(None, (*fault["nodes"], fault["busiest"])):
            if name not in plan["nodes"]:
                raise NamespaceError(f"fault {number} in {path} names {name!r}, which is no node")
    return plan


def _require_machine(plan: dict[str, Any], folder: Path) -> None:
    if obstacle := find_obstacle():
        raise NamespaceError(obstacle)
    for name, node in plan["nodes"].items():
        for release in list_releases(node):
            find_program(release, folder / "nodes" / name)


def _repeat(plan: dict[str, Any], folder: Path, attempts: int) -> int:
    """Make the attempts and the control, print their rate, and return the exit code."""
    expected = plan["invariant"]
    verdicts = []
    for number in range(1, attempts + 1):
        pace = PACES[(number - 1) % len(PACES)]
        verdicts.append(_attempt(folder, f"attempt-{number}", pace, number - 1, has_faults=True))
    hits = verdicts.count(expected)
    ready = attempts - verdicts.count(NOT_READY)
    summary = f"{expected}: reproduced in {hits} of {ready} attempts"
    if ready < attempts:
        summary += f"; in {attempts - ready} more the servers never became ready"
    if missed := verdicts.count(MISSED):
        summary += f"; in {missed} of them the call of the fault point never came"
    if unjudged := verdicts.count(UNJUDGED):
        summary += f"; {unjudged} ended while the servers still owed something"
    if others := verdicts.count(ANOTHER):
        summary += f"; {others} ended with another failure, which is quoted above"
    if ready and any(step["do"] not in OF_CLIENTS for step in plan["faults"]):
        control = _attempt(folder, "control", PACES[0], 0, has_faults=False)
        result = "passes" if control == PASSES else f"ends with {control}, so it is no comparison"
        summary += f"; the control without faults {result}"
    print(f"{summary}.")
    if not hits and PASSES in verdicts:
        print(
            "A pass refutes nothing: real time may not have met the order that the failure needs."
        )
    return REPRODUCED if hits else INCONCLUSIVE


def _attempt(folder: Path, title: str, pace: float, number: int, has_faults: bool) -> str:
    """Make one attempt in a scratch folder, keep its log, and return its verdict."""
    work = tempfile.mkdtemp(prefix="running-", dir=folder)
    try:
        given = json.dumps({"work": work, "pace": pace, "has_faults": has_faults, "number": number})
        command = isolated([sys.executable, "-B", str(folder / "run.py"), "--inside", given])
        # However this block ends, it closes the attempt's input, which ends that with all its processes.
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, start_new_session=True) as attempt:
            assert attempt.stdin is not None and attempt.stdout is not None
            try:
                answer = attempt.stdout.read()
            finally:
                attempt.stdin.close()
                attempt.wait()
        if attempt.returncode:
            raise NamespaceError(f"{title} could not be made")
        os.makedirs(folder / "logs", exist_ok=True)
        shutil.move(Path(work, "log"), folder / "logs" / f"{title}.log")
    finally:
        subprocess.run(["chmod", "-R", "u+rwX", work], check=False)
        shutil.rmtree(work)
    verdict, text = json.loads(answer)
    shown = "".join(letter if letter.isprintable() else " " for letter in text[:300])
    print(f"{title}: {verdict}: {shown} (logs/{title}.log)", flush=True)
    return str(verdict)
