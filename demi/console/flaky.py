"""Format what `demi test` has found."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from statistics import median

from demi.console.messages import COMBINATIONS_TRIED, KNOWN, command, summary
from demi.console.report import as_lines
from demi.console.violation import baseline_lines
from demi.console.writer import Line, Message
from demi.core.exercise import Gap
from demi.core.formatting import plural
from demi.core.invariant import Severity
from demi.core.locations import CodePoint
from demi.engine.loading.budget import Limit
from demi.engine.suites.flaky import Group, SuiteSearch
from demi.engine.verdict import Decision, HuntVerdict
from demi.flaky.causes import Odds
from demi.flaky.outcomes import source_line
from demi.flaky.search import Finding, Result, Status
from demi.interpose.processes.holds.breakpoints import Stack
from demi.interpose.processes.holds.model import is_in_project, portable_name
from demi.render.cause_facts import list_faults_of_client
from demi.trace.masking import mask_trace

MAX_HOLDS = 6
MAX_STACKS = 12
MAX_FRAMES = 4
MAX_TESTS = 10
MAX_FOREIGN_STACKS = 3
_COUNTED = {
    Status.FLAKY: "flaky",
    Status.FAILS: "failing on the default schedule",
    Status.UNTESTED: "not tested",
    Status.SKIPPED: "skipped",
    Status.PASSED: "passed",
}
_VERDICTS = {HuntVerdict.NOTHING_RAN: "nothing tested", HuntVerdict.NOTHING_TESTED: "incomplete"}
_LIMITS = {
    Limit.COST.value: "used the default processor time, which -n or --max-time replaces",
    Limit.RUNS.value: "reached the number of runs, which -n unlimited lifts",
    Limit.TIME.value: "reached a share of --max-time",
    Limit.COMPLETE.value: "had no further schedule",
}


def started_message(search: SuiteSearch, tests: Sequence[str]) -> Message:
    """Announce the search, with the seed that repeats it."""
    title = search.suite.programs[0].title
    text = f"{title}: {plural(len(tests), 'test')}, seed {search.seed}"
    data = {"command": search.suite.words, "tests": len(tests), "seed": search.seed}
    return Message("start", data, (Line("test", text),))


def result_message(result: Result) -> Message:
    """Describe the search of one test, which people see with --verbose."""
    data = {
        "test": result.test,
        "status": result.status.value,
        "reason": result.reason,
        "runs": result.runs,
        "unfinished": result.unfinished,
        "tactics": dict(result.tactics),
        "faults": _count_faults([result]),
        "limit": result.limit,
        "cut_short": result.is_cut_short,
        "concurrent": result.is_concurrent,
        "cpu_seconds": round(result.cpu_seconds, 3),
        "severity": next((finding.severity.value for finding in result.findings), None),
    }
    text = f"{result.test}: {result.reason or plural(result.runs, 'run')}"
    return Message("test", data, (Line(result.status.value, text),))


def _place(point: CodePoint, project: str) -> str:
    function = f" in {point.function}" if point.function else ""
    return f"{portable_name(point.path, project)}:{point.line}{function}"


def _source_lines(path: str, line: int) -> list[Line]:
    text = source_line(path, line)
    return [Line("", f"    {text}", wrap=False)] if text else []


def _is_own(point: CodePoint, project: str) -> bool:
    return is_in_project(point.path, project) and "/node_modules/" not in point.path


def _stack_lines(stacks: Sequence[Stack], project: str) -> list[Line]:
    """List where the threads stand. Those with equal stacks share their lines.

    The project's own come first, and leave little room for the others: in Node, each promise of a
    library's chain has a stack.
    """
    names: dict[tuple[CodePoint, ...], list[str]] = {}
    for name, stack in stacks:
        names.setdefault(stack, []).append(name)
    own = [one for one in names if any(_is_own(point, project) for point in one)]
    foreign = [one for one in names if one not in own]
    shown = [*own, *foreign[: MAX_FOREIGN_STACKS if own else None]][:MAX_STACKS]
    lines = []
    for stack in shown:
        name, *others = names[stack]
        who = f"{name} and {len(others)} more" if others else name
        lines.append(Line("stack", f"{who}, at {_place(stack[0], project)}" if stack else who))
        lines += _source_lines(*stack[0][:2]) if stack else []
        lines += [Line("", f"from {_place(point, project)}") for point in stack[1:MAX_FRAMES]]
    if more := len(names) - len(shown):
        lines.append(Line("", f"and {plural(more, 'more stack')}, which --json has"))
    return lines


def _odds_lines(odds: Odds | None) -> list[Line]:
    """Say how the holds fare under other random numbers, unless they have failed every time."""
    if odds is None or (odds.shows_cause and odds.failures == odds.trials):
        return []
    if not odds.trials:
        text = "no time was left to try other random numbers, so the holds may not be the cause"
        return [Line("unclear", text, "warn")]
    text = (
        f"under other random numbers, {odds.failures} of {plural(odds.trials, 'run')} with the holds"
        f" failed, and 0 of {odds.controls} without"
    )
    if odds.shows_cause:
        return [Line("odds", text)]
    doubt = "the holds may only change which thread gets which random number"
    return [Line("unclear", f"{doubt}: {text}", "warn")]


def _draw_lines(stack: Sequence[CodePoint], project: str) -> list[Line]:
    if not stack:
        return []
    return [
        Line("draw", f"the numbers drawn at {_place(stack[0], project)} decide the result"),
        *_source_lines(*stack[0][:2]),
        *(Line("", f"from {_place(point, project)}") for point in stack[1:MAX_FRAMES]),
    ]


def _schedule_lines(finding: Finding, project: str) -> list[Line]:
    """List what the failure needs, and the sleeps that stand for it."""
    run = finding.run
    lines = []
    for taken in run.taken[:MAX_HOLDS]:
        lines += [Line("hold", taken.describe()), *_source_lines(taken.visit.path, taken.hold.line)]
    if len(run.taken) > MAX_HOLDS:
        lines.append(Line("", f"and {len(run.taken) - MAX_HOLDS} more holds"))
    if not finding.is_minimal:
        lines.append(Line("", "the reduction was cut short, so fewer holds may do"))
    lines += _odds_lines(finding.odds)
    if run.schedule.faults and run.trace is not None:
        lines += as_lines(list_faults_of_client(mask_trace(run.trace)))
    if run.schedule.seed:
        what = "order of messages" if run.messages else "choice among the ready cases of a select"
        lines.append(Line("needs", f"another {what}"))
    if run.schedule.chance:
        alone = "" if run.taken else ", but no hold"
        lines.append(Line("needs", f"other random numbers than those of the default run{alone}"))
    lines += _draw_lines(finding.draw, project)
    if run.schedule.ends_at_failure:
        lines.append(
            Line("cleanup", "is skipped in this run, since it did not end after the failure")
        )
    if finding.condition:
        lines.append(Line("only if", finding.condition))
    for sleep in finding.sleeps:
        lines.append(Line("check", f"without demi, insert before {sleep.file}:{sleep.line}"))
        lines.append(Line("", f"    {sleep.code}", wrap=False))
    is_cause = finding.odds is None or finding.odds.shows_cause
    if is_cause and any(taken.visit.place.is_line for taken in run.taken) and not finding.sleeps:
        lines.append(Line("check", "demi found no sleep that has the same effect"))
    return lines


def _commands(search: SuiteSearch, group: Group) -> list[str]:
    """Return the commands that view and replay a finding, if its trace could be kept."""
    number = group.kept.number
    path = group.kept.path
    if number is not None:
        return [command("view", number), command("replay", number)]
    if path is None:
        return []
    return [command("view", path), command("replay", path, "--target", search.target.name)]


def finding_message(search: SuiteSearch, group: Group) -> Message:
    """Report a finding with everything that a maintainer needs to check it."""
    finding = group.finding
    project = str(search.suite.folder)
    run = finding.run
    outcome = finding.run.outcome
    assert run.violation is not None
    is_default = finding.found_in == 1
    head = finding.severity.label
    if finding.severity is Severity.FAILURE:
        head = "FAILS" if is_default else "FLAKY"
    when = "on the default schedule" if is_default else f"in run {finding.found_in}"
    style = "bad" if finding.severity is Severity.FAILURE else "warn"
    lines = [Line(head, f"{group.test} fails {when}", style), Line("", outcome.summary)]
    commands = _commands(search, group)
    view = commands[0] if commands else "not saved"
    if group.is_known:
        lines = [Line(KNOWN, f"{group.test} fails {when} ({view})", "warn")]
    elif finding.severity is Severity.NOTE:
        held = [f" before {taken.visit.describe()}" for taken in run.taken if taken.seconds]
        text = f"{group.test} fails only if {finding.condition}{held[0] if len(held) == 1 else ''}"
        lines = [Line(head, f"{text} ({view})", style)]
    else:
        if outcome.point is not None and not outcome.stacks:
            lines.append(Line("at", _place(outcome.point, project)))
            lines += _source_lines(*outcome.point[:2])
        lines += [*_stack_lines(outcome.stacks, project), *_schedule_lines(finding, project)]
        number = "" if group.kept.number is None else f"finding {group.kept.number}, "
        lines.append(Line("saved", f"{number}{group.kept.path or 'no file'}", wrap=False))
    data = {
        "test": group.test,
        "severity": finding.severity.value,
        "default_schedule": is_default,
        "run": finding.found_in,
        "fingerprint": run.violation.fingerprint,
        "group": run.violation.group,
        "oracle": outcome.ending.value,
        "error": outcome.error,
        "message": outcome.message,
        "at": _place(outcome.point, project) if outcome.point else None,
        "holds": [
            {
                **taken.visit.place._asdict(),
                "thread": taken.visit.who,
                "visit": taken.visit.nth,
                "seconds": taken.seconds,
                "text": source_line(taken.visit.path, taken.hold.line),
            }
            for taken in run.taken
        ],
        "minimal": finding.is_minimal,
        "fault": ", and then ".join(one.describe() for one in run.schedule.faults) or None,
        "other_random_numbers": bool(run.schedule.chance),
        "odds": finding.odds and {**finding.odds._asdict(), "cause": finding.odds.shows_cause},
        "draw": [_place(point, project) for point in finding.draw],
        "cleanup_skipped": run.schedule.ends_at_failure,
        "condition": finding.condition,
        "sleeps": [sleep._asdict() for sleep in finding.sleeps],
        "stacks": [
            {"thread": name, "frames": [_place(point, project) for point in stack]}
            for name, stack in outcome.stacks
        ],
        "saved": str(group.kept.path) if group.kept.path else None,
        "id": group.kept.number,
        "known": group.is_known,
        "invariant": run.violation.invariant,
        "text": run.violation.detail.text,
        "target": search.target.name,
        "next": commands,
    }
    return Message("flaky", data, (Line("", ""), *lines))


def _listed(head: str, texts: Sequence[str]) -> list[Line]:
    more = [f"and {len(texts) - MAX_TESTS} more (-v)"] * (len(texts) > MAX_TESTS)
    return [Line(head, text, "warn") for text in [*texts[:MAX_TESTS], *more]]


def _describe_results(results: Sequence[Result]) -> str:
    """Count the tests by their status, and say what limits their searches have met."""
    counts = Counter(result.status for result in results)
    searched = [one for one in results if one.status in (Status.PASSED, Status.FLAKY)]
    text = ", ".join(
        f"{counts[status]} {word}" for status, word in _COUNTED.items() if counts[status]
    )
    runs = sum(result.runs for result in results)
    text = f"{text or 'no test has finished'}, in {plural(runs, 'run')}."
    if timing := sum(bool(one.findings) for one in searched if one.status is Status.PASSED):
        text += f" Of those that passed, {timing} can fail under a condition."
    if plain := sum(not result.is_concurrent for result in searched):
        text += f" In {plural(plain, 'test')} no second thread or message offered another order."
    if unfinished := sum(result.unfinished for result in results):
        text += f" demi gave up {plural(unfinished, 'run')} that stayed busy."
    if late := sum(result.is_cut_short for result in results):
        text += f" The limit of CPU time has ended the search of {plural(late, 'test')} early."
    return text


def _limit_lines(results: Sequence[Result]) -> list[Line]:
    """Say what has ended the searches of the concurrent tests that have passed."""
    limits = Counter(
        one.limit for one in results if one.status is Status.PASSED and one.is_concurrent
    )
    parts = [
        f"{plural(limits[limit], 'test')} {words}"
        for limit, words in _LIMITS.items()
        if limits[limit]
    ]
    return [Line("limit", "; ".join(parts))] if parts else []


def _count_faults(results: Sequence[Result]) -> dict[str, int]:
    """Return the numbers of the combinations of faults, over some tests."""
    counts = [result.faults for result in results]
    return {
        "tried": sum(len(count.tried) for count in counts),
        "known": sum(count.known for count in counts),
        "tried_of_first_round": sum(count.tried_of_first_round for count in counts),
        "first_round": sum(count.first_round for count in counts),
    }


def _fault_lines(results: Sequence[Result]) -> list[Line]:
    counts = _count_faults(results)
    return [Line("faults", COMBINATIONS_TRIED.format(**counts))] if counts["known"] else []


def summarize(
    search: SuiteSearch, results: Sequence[Result], total: int, decision: Decision
) -> Message:
    """Return the last message."""
    verdict, gap = decision
    groups = [*search.groups.values()]
    lines = [Line("", "")]
    for group in groups:
        if group.others:
            cause = f"{group.test} ({plural(len(group.others), 'more test')})"
            lines.append(Line("same", f"cause as {cause}: {', '.join(group.others[:MAX_TESTS])}"))
    lines += _listed("fails", [one.test for one in results if one.status is Status.FAILS])
    untested = [one for one in results if one.status is Status.UNTESTED]
    lines += _listed("untested", [f"{one.test}: {one.reason}" for one in untested])
    if gap is not None and (
        gap.gap is Gap.UNCONFIRMED or (gap.gap is Gap.UNCHECKED and not untested)
    ):
        lines.append(Line("unclear", gap.why, "warn"))
    if gap is not None and gap.gap is Gap.POSSIBLE:
        lines += Line("unclear", gap.why, "warn"), Line("remedy", gap.remedy)
    lines += baseline_lines(search.ledger, search.added)
    lines += _fault_lines(results)
    lines += _limit_lines(results)
    text = _describe_results(results) if total else "all tests belong to other shards."
    style = "bad" if verdict is HuntVerdict.VIOLATED else "warn"
    if verdict is HuntVerdict.NOT_FOUND:
        text += " This is not a proof."
        style = "good"
    lines.append(Line("result", text, style))
    new_first = sorted(
        groups, key=lambda group: (group.is_known, list(Severity).index(group.finding.severity))
    )
    counts = Counter(result.status for result in results)
    searched = [one for one in results if one.status in (Status.PASSED, Status.FLAKY)]
    return summary(
        _VERDICTS.get(verdict, verdict.value),
        decision.exit_code,
        lines,
        _commands(search, new_first[0]) if groups else (),
        tests=total,
        runs=sum(result.runs for result in results),
        tactics=dict(sum((result.tactics for result in results), Counter[str]())),
        median_cpu_seconds=round(median([one.cpu_seconds for one in searched] or [0]), 3),
        limits=dict(Counter(result.limit for result in results)),
        faults=_count_faults(results),
        known=search.ledger.count_known(),
        why=gap.why if gap else "",
        **{status.value: counts[status] for status in Status},
    )
