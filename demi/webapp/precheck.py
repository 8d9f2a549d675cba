"""Send each writing request alone before a search, to learn which ones cannot be tested.

This works with any backend, because it only needs sequential runs.
"""

from __future__ import annotations

from demi.core.errors import TargetError
from demi.history.serial import (
    PLAIN,
    SerialRun,
    ServiceRun,
)
from demi.webapp.scenarios import Planner

BAD_STATUS = 400


def check_requests_individually(runs: SerialRun, planner: Planner) -> list[str]:
    """Requests that fail, or are answered by chance, even where nobody else is there.

    Raises TargetError where all do.
    """
    failed, by_chance = {}, {}
    for one, programs in planner.alone():
        statuses = []
        for program in programs:
            answer = runs(program, (0,), PLAIN).at_once[0]
            statuses.append(answer.status if answer else 0)
            if 0 < statuses[-1] < BAD_STATUS:
                break
        again = {_statuses(runs(program, (0,), how)) for how in EQUAL}
        if len(again) > 1:
            by_chance[one.name] = " or ".join(sorted({str(each[-1]) for each in again}))
        elif not 0 < statuses[-1] < BAD_STATUS:
            failed[one.name] = max(set(statuses), key=statuses.count)
    said = ", ".join(f"{name} {statuses}" for name, statuses in by_chance.items())
    said = f"the same requests in the same order get other answers, so nothing is said of: {said}"
    notes = [said[:300]] if by_chance else []
    if len(by_chance) == len(planner.changes):
        remedy = "let its answers depend on the requests alone, not on chance or time"
        raise TargetError(notes[0], remedy=remedy)
    if not failed:
        return notes
    said = ", ".join(f"{name} {status or 'no answer'}" for name, status in failed.items())
    if len(failed) < len(planner.changes):
        why = "fails without any other request, so its races may stay hidden"
        return [
            *notes,
            f"{why}; `demi init fastapi` writes a target with requests of yours: {said}",
        ]
    remedy = "look at what the application answers; --api gives another document"
    if set(failed.values()) <= {401, 403}:
        remedy = "--login NAME:PASSWORD, of a user that may do this"
    raise TargetError(f"no request that changes something succeeds: {said}"[:400], remedy=remedy)


EQUAL = (PLAIN, 1, 2, 3)  # runs that differ in what is drawn and in the date


def _statuses(run: ServiceRun) -> tuple[int, ...]:
    return tuple(one.status if one else 0 for one in (*run.first, *run.at_once))
