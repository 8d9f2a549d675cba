"""Turn the runs of any backend into verdicts, under today's rules or those of an older trace."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

from demi.core.invariant import Detail, Severity
from demi.history.anomaly import Anomaly, Grade
from demi.history.grading import GradedChecker
from demi.history.serial import Order, Scenario, SerialRun, ServiceRun
from demi.history.serial_checker import SerialChecker
from demi.webapp.accepted import AcceptedList, format_entry
from demi.webapp.config import GRADED_RULES

_ACCEPTED_AT = "Accepted at "


def to_detail(anomaly: Anomaly, accepted: AcceptedList, nodes: tuple[str, ...] = ()) -> Detail:
    """Return an anomaly as the detail of a violation, with the entry that would accept it."""
    advice = [
        f"{_ACCEPTED_AT}{entry.location}: {entry.reason}" for entry in accepted.used_by(anomaly)
    ]
    if anomaly.is_accepted:
        severity = Severity.ACCEPTED
    else:
        severity = Severity.NOTE if anomaly.grade is Grade.NOTE else Severity.FAILURE
        advice += ["If this is intended, add this entry to pyproject.toml:", format_entry(anomaly)]
    return Detail(
        nodes,
        anomaly.text,
        anomaly.key,
        rows=tuple(anomaly.rows),
        severity=severity,
        rank=int(anomaly.grade),
        advice="\n".join(advice),
    )


def describe_unused_entries(accepted: AcceptedList, details: Iterable[Detail]) -> list[str]:
    """Return a sentence for each accepted entry that none of a search's violations has used.

    The violations come from other processes, so their advice is the record of the entries they used.
    """
    used = re.findall(
        rf"^{_ACCEPTED_AT}(.*?:\d+): ", "\n".join(entry.advice for entry in details), re.M
    )
    return accepted.describe_unused(used)


def describe_unsteady(operations: Iterable[str]) -> str:
    """Return the notice that concurrent requests of these operations could not be checked."""
    names = " + ".join(sorted({*operations}))
    return f"{names} was not checked: equal sequential runs give different statuses."


class WebChecker:
    """Checks that each concurrent run of an application ends as some sequential order does.

    Args:
        run: Makes sequential runs; None if `recorded` contains them.
        rules: The version of the rules; see `demi.webapp.config`.
        accepted: The project's accepted anomalies, which the first version of the rules ignores.
        recorded: What `evidence` returned for an earlier checker.
        seeded: Whether the backend gives each request the same random stream in every run.
    """

    def __init__(
        self,
        run: SerialRun | None,
        rules: int,
        accepted: AcceptedList,
        recorded: Mapping[str, object] | None = None,
        *,
        seeded: bool = False,
    ) -> None:
        """Create the checker for version `rules` of the comparison. Sequential runs come from `run` or
        from `recorded`; see `GradedChecker` for `seeded`.
        """
        self.run = run
        self._accepted = accepted
        self.notify: Callable[[str], None] = lambda text: None
        """Receives a sentence for everything that could not be compared."""
        self._checker = (
            GradedChecker(run, recorded, accepts=accepted.accepts, seeded=seeded)
            if rules >= GRADED_RULES
            else SerialChecker(run, recorded)
        )

    def verdict(self, scenario: Scenario, seen: ServiceRun) -> Detail | None:
        """Return what is wrong with a run, or None. May raise SequentialRunNotRecorded."""
        if isinstance(self._checker, SerialChecker):
            return self._checker.verdict(scenario, seen)
        anomaly = self._checker.check(scenario, seen)
        if self._checker.is_unsteady(scenario):
            self.notify(describe_unsteady(request["operation"] for request in scenario.at_once))
        for place in sorted(self._checker.ignored):
            self.notify(
                f"The numbers in {place} were not compared: they differ between equal sequential runs."
            )
        self._checker.ignored.clear()
        if anomaly is None:
            return None
        detail = to_detail(anomaly, self._accepted)
        if anomaly.grade is Grade.NOTE:
            return detail
        return replace(detail, key=anomaly.operations_key, group=anomaly.key)

    def serial(self, scenario: Scenario, order: Order, variant: int) -> ServiceRun:
        """Return a sequential run, which is made only once."""
        return self._checker.runs.get(scenario, order, variant)

    def is_unsteady(self, scenario: Scenario) -> bool:
        """Return whether a scenario was left unchecked because its statuses depend on chance or time."""
        return self._checker.is_unsteady(scenario)

    def evidence(self, scenario: Scenario) -> dict[str, object]:
        """Return the sequential runs of a scenario as JSON data, so that a replay needs no backend."""
        return self._checker.runs.evidence(scenario)
