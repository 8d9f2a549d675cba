"""Show the outcomes of a scenario's concurrent operations, and what their exploration has covered."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import Path
from string import ascii_uppercase

from demi.console.activity import control_lines, describe_omissions, inconclusive_data
from demi.console.messages import command, summary
from demi.console.writer import Line, Message
from demi.core.clusters.client_lines import BEGINS, FAILS, OK, is_read_only
from demi.core.exercise import Exercise
from demi.core.formatting import plural
from demi.core.invariant import Verdict
from demi.dpor.tally import SearchEnd
from demi.engine.clusters.outcome_exploration import (
    ASSUMPTIONS,
    LEFT_OUT,
    OutcomeExploration,
    ScenarioOutcomes,
)
from demi.engine.verdict import Decision, HuntVerdict, decide
from demi.operation_orders.runner import StepText
from demi.operation_orders.search import Outcome
from demi.operation_orders.tree import Node, Request, Result

RESULT_CELLS = 60
_OF_STEADY_CLIENTS = (
    "it concerns only values of the workload's own clients, so it may not be due to this order; another"
    " --seed gives another start"
)
_ENDS = {
    SearchEnd.VIOLATION: "it has stopped at the first violation; --each lists all outcomes",
    SearchEnd.SECONDS: "the time ran out; --max-time raises the limit",
    SearchEnd.EXECUTIONS: "--max-executions has ended it",
    SearchEnd.INTERRUPTED: "it was interrupted",
}


def describe_progress(explored: ScenarioOutcomes) -> str:
    search = explored.search
    if not search.orders:
        return f"{explored.name}: making the first run"
    return f"{explored.name}  {plural(search.orders, 'order')}  {plural(len(search.outcomes), 'outcome')}"


def _name_operation(index: int) -> str:
    return ascii_uppercase[index] if index < len(ascii_uppercase) else str(index + 1)


def _describe_result(step: StepText, result: Result) -> str:
    if result.status == OK:
        return result.text or ("nothing" if is_read_only(step.name) else OK)
    if result.status == BEGINS or result.text.startswith("no response"):
        return "no response"
    if result.status == FAILS and result.text.startswith("Refused"):
        return f"refused{result.text.removeprefix('Refused')}"
    return ": ".join(filter(None, [result.status, result.text]))


def _shorten(text: str) -> str:
    return text if len(text) <= RESULT_CELLS else f"{text[:RESULT_CELLS]}..."


def _list_statements(requests: Sequence[Request]) -> list[Request]:
    """Leave out the messages that only accompany an operation's SQL, such as those that bind values."""
    with_sql = {one.operation for one in requests if one.is_statement}
    return [one for one in requests if one.is_statement or one.operation not in with_sql]


def _describe_order(requests: Sequence[Request]) -> str:
    """Return the first words of the requests in the order of their arrival, if an operation has several."""
    if len(requests) == len({one.operation for one in requests}):
        return ""
    turns = groupby(requests, lambda one: one.operation)
    return "; ".join(
        f"{_name_operation(index)}: {', '.join(_abbreviate(one.text) for one in own)}"
        for index, own in turns
    )


def _abbreviate(request: str) -> str:
    return "+".join(part.split()[0] for part in request.split(";") if part.strip())


def _list_step_lines(explored: ScenarioOutcomes) -> Iterator[Line]:
    assert explored.summary is not None
    outcomes = explored.search.list_outcomes()
    index = 0
    for step in explored.summary.steps:
        text = f"then {step.text}" if step.is_final else step.text
        if not step.name:
            yield Line("", text)
            continue
        yield Line(f"  {_name_operation(index)}", f"{text} on {step.server}", hang=2)
        variants = [
            [
                one.text
                for one in outcome.ending.requests
                if one.operation == index and one.is_statement
            ]
            for outcome in outcomes
        ]
        yield from (Line("", f"  {one}", hang=4) for one in max(variants, key=len, default=[]))
        index += 1


def _list_outcome_lines(
    steps: Sequence[StepText], outcome: Outcome, number: int, path: Path | None
) -> Iterator[Line]:
    ending = outcome.ending
    results = " | ".join(
        f"{_name_operation(index)}: {_shorten(_describe_result(step, result))}"
        for index, (step, result) in enumerate(zip(steps, ending.results, strict=True))
    )
    yield Line(f"outcome {number}", results or "the scenario failed before its operations", hang=2)
    if ending.fingerprint:
        verb, style = ("VIOLATES", "bad") if ending.severity.fails() else ("POSSIBLE", "warn")
        yield Line(verb, ending.fingerprint, style)
    if ending.cites_steady_clients:
        yield Line("", _OF_STEADY_CLIENTS)
    amount = f"{plural(outcome.orders, 'order')}; the simplest has {plural(outcome.simplest.delays, 'delay')}"
    yield Line("", amount)
    if order := _describe_order(_list_statements(ending.requests)):
        yield Line("", order, hang=2)
    if path is not None:
        yield Line("", command("view", path), wrap=False)


def outcomes_message(explored: ScenarioOutcomes, paths: Mapping[Node, Path]) -> Message:
    """List the outcomes of a scenario. `paths` has the traces of their simplest orders."""
    assert explored.summary is not None
    search = explored.search
    steps = explored.summary.operations
    lines = [Line("scenario", explored.name), *_list_step_lines(explored)]
    entries = []
    for number, outcome in enumerate(search.list_outcomes(), 1):
        ending = outcome.ending
        path = paths.get(outcome.simplest)
        lines += _list_outcome_lines(steps, outcome, number, path)
        entries.append(
            {
                "results": [{"status": one.status, "text": one.text} for one in ending.results],
                "fingerprint": ending.fingerprint or None,
                "cites_steady_clients": ending.cites_steady_clients,
                "orders": outcome.orders,
                "delays": outcome.simplest.delays,
                "requests": [
                    {"operation": one.operation, "text": one.text} for one in ending.requests
                ],
                "saved": str(path) if path else None,
            }
        )
    amount = f"{plural(search.orders, 'order')}, {plural(len(entries), 'outcome')}"
    lines.append(Line("explored", f"{amount}; complete: {'yes' if explored.is_complete else 'no'}"))
    if bound := explored.describe_bound():
        lines.append(Line("covered", bound))
    lines += (Line("flaw", flaw, "warn") for flaw in (*search.flaws, *search.unjudged))
    data = {
        "scenario": explored.name,
        "operations": [
            {"text": one.text, "server": one.server, "final": one.is_final} for one in steps
        ],
        "outcomes": entries,
        "orders": search.orders,
        "histories": len(search.histories),
        "complete": explored.is_complete,
        "bound": bound,
        "flaws": [*search.flaws, *search.unjudged],
    }
    return Message("outcomes", data, tuple(lines))


@dataclass(frozen=True, slots=True)
class OutcomeSummary:
    """Everything that the last message depends on."""

    exploration: OutcomeExploration
    name: str
    has_failure: bool
    rest: Path | None
    seconds: float
    require_complete: bool
    record: Exercise

    @property
    def decision(self) -> Decision:
        exploration = self.exploration
        evidence = self.record
        if self.require_complete and not (exploration.is_complete or evidence.inconclusive):
            unchecked = {"some orders": "the exploration is not complete"}
            evidence = replace(evidence, unchecked=unchecked)
        is_interrupted = exploration.end is SearchEnd.INTERRUPTED and not self.has_failure
        return decide([True] * self.has_failure, evidence, is_interrupted=is_interrupted)

    def message(self) -> Message:
        exploration = self.exploration
        decision = self.decision
        omissions = [*LEFT_OUT, *describe_omissions(self.record)]
        lines = [Line("assumes", "; ".join(ASSUMPTIONS)), Line("left out", "; ".join(omissions))]
        lines += control_lines(self.record)
        commands = []
        if exploration.end in _ENDS:
            lines.append(Line("stopped", _ENDS[exploration.end], "warn"))
        if unbegun := [one.name for one in exploration.scenarios if one.summary is None]:
            lines.append(Line("not run", ", ".join(unbegun), "warn"))
        if self.rest is not None:
            lines.append(Line("rest", f"the runs so far are saved in {self.rest}"))
            resumes = any(argument.startswith("--resume") for argument in sys.argv[1:])
            each = ["--each"] if exploration.end is SearchEnd.VIOLATION else []
            commands.append(
                command(*sys.argv[1:], *each, *(() if resumes else ("--resume", self.rest)))
            )
        verdict: str = decision.verdict.value
        if gap := self.record.inconclusive:
            lines += Line("result", f"inconclusive: {gap.why}.", "bad"), Line("remedy", gap.remedy)
        elif not self.has_failure:
            lines.append(self._describe_result())
        if decision.verdict is HuntVerdict.NOT_FOUND and exploration.is_complete:
            verdict = Verdict.NOT_FOUND.value if self._has_violation else Verdict.EXHAUSTED.value
        return summary(
            verdict,
            decision.exit_code,
            lines,
            commands,
            target=self.name,
            complete=exploration.is_complete,
            limit="" if exploration.end is SearchEnd.DONE else exploration.end.value,
            executions=exploration.count_orders(),
            runs=exploration.runs,
            algorithm="scenario",
            assumptions=list(ASSUMPTIONS),
            notes=omissions,
            rest=str(self.rest or ""),
            seconds=round(self.seconds, 3),
            inconclusive=None if self.has_failure else inconclusive_data(decision.gap),
        )

    @property
    def _has_violation(self) -> bool:
        return any(one.search.list_failures() for one in self.exploration.scenarios)

    def _describe_result(self) -> Line:
        if self._has_violation:
            return Line("result", "only known violations or notes were found", "warn")
        if self.exploration.is_complete:
            return Line("result", "no violation in any order of these operations", "good")
        return Line("result", "no violation in the orders that were run. This is not a proof.")
