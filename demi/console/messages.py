"""The messages of the commands: one function each, from facts to both forms.

The order of a report is part of its meaning (what, where it is kept, what next), so it
is written down here once and every command ends alike.

Not here: escaping and colour (`demi.cli`).
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from demi.console.writer import HEAD, SUMMARY, WIDTH, Line, Message
from demi.core.errors import ExitCode
from demi.core.formatting import count, plural
from demi.core.invariant import as_columns

if TYPE_CHECKING:
    from demi.core.invariant import Violation
    from demi.core.world import World
    from demi.debugger.expressions import NewValue
    from demi.fuzzer.results import RefusedRuns
    from demi.minimizer.driver import Report
    from demi.minimizer.model import Stage
    from demi.scheduler.replay import Divergence
    from demi.trace.model import Trace


TEXT_MAX = 400  # characters of a violation's text on the screen: five rows


def command(*words: object) -> str:
    return shlex.join(["demi", *map(str, words)])


def stop_in(world: World, path: object, *words: object) -> list[str]:
    """The command that stops in the program where it fails, if its nodes are Python."""
    from demi.interpose.python.inspection import inside

    return [] if inside(world) is None else [command("debug", path, *words)]


def after(commands: Sequence[str]) -> list[Line]:
    """The commands to paste next; a long one goes on behind a backslash."""
    lines = []
    for number, one in enumerate(commands):
        head = "" if number else "next"
        row = ""
        for word in re.findall(r"(?:'[^']*'|[^\s'])+", one):
            if row and len(row) + len(word) + 3 > WIDTH - HEAD:
                lines.append(Line(head, row + " \\", wrap=False))
                head, row = "", "    " + word
            else:
                row = f"{row} {word}" if row else word
        lines.append(Line(head, row, wrap=False))
    return lines


def notice(head: str, text: str, style: str = "head", **data: Any) -> Message:
    return Message("note", {"about": head, "text": text, **data}, (Line(head, text, style),))


def started(
    target: str, version: str, plan: str, seed: int, runs: int, workers: int, bug: str,
    on: str = "",
) -> Message:  # fmt: skip
    """What a hunt is about to do; the seed is enough to do it again.  on: a cluster, instead of workers."""
    what = f"{target} {version}".strip() + (f", bug {bug}" if bug else "")
    text = f"{what}: {plural(runs, 'run')} from seed {seed}, {plan}, "
    text += f"on {on}" if on else plural(workers, "worker")
    data = {
        "target": target, "target_version": version, "bug": bug, "plan": plan, "seed": seed,
        "runs": runs, "workers": workers, "on": on,
    }  # fmt: skip
    return Message("run", data, (Line("fuzz", text),))


def violated(
    trace: Trace,
    violation: Violation,
    *,
    saved: Path | None = None,
    minimized: Path | None = None,
    report: Report | None = None,
    before: int = 0,
    hint: str = "",
    next_commands: Sequence[str] = (),
    finding: Message | None = None,
    confirmed: Message | None = None,
    only_if: str = "",
    stack: Sequence[str] = (),
) -> Message:
    """The block that ends every command which saw a violation.

    trace: the run that showed it.  before: events of the original, if that is another run.
    hint: how to see more of the shrinking.  finding: what is known of it from earlier hunts.
    confirmed: whether it shows without models of services.
    only_if: what must happen for it that the target's own timers exclude; then it is a hint.
    stack: the functions in which a program ended, the innermost first.
    """
    from demi.trace.model import original_text

    shown = trace.header.seed
    before = before or len(trace)
    at = f"step {violation.step + 1} of {len(trace)}" if len(trace) else "before any event"
    where = f"seed {shown}, {at}, {plural(len(trace.header.nodes), 'node')}"
    title, detail = violation.fingerprint, violation.detail.text
    lines = list(_title(title, readable(detail), where, "POSSIBLE" if only_if else "VIOLATED"))
    for row in as_columns(violation.detail.rows, WIDTH):
        lines.append(Line(row[:HEAD].rstrip(), row[HEAD:], wrap=False))
    if only_if:
        lines.append(Line("only if", only_if, "warn"))
    data: dict[str, Any] = {
        "fingerprint": violation.fingerprint,
        "invariant": violation.invariant,
        "text": detail,
        "nodes": list(violation.detail.nodes),
        "seed": shown,
        "step": violation.step + 1,
        "at": violation.step + 1 if len(trace) else 0,
        "steps": len(trace),
        "externals": trace.externals,
        "target": trace.header.target,
        "only_if": only_if,
        "saved": str(saved) if saved else None,
        "minimized": None,
        "next": list(next_commands),
    }
    before_text = original_text(trace.header, trace.violation)
    if before_text:
        data["original"] = before_text
        lines.append(Line("original", before_text, hang=2))
    if stack:
        data["stack"] = list(stack)
        lines.append(Line("stack", " < ".join(stack)))
    if saved:
        lines.append(Line("saved", str(saved), wrap=False))
    if report is not None:
        small = report.trace
        data["minimized"] = {
            "saved": str(minimized),
            "before": before,
            "after": len(small),
            "externals": small.externals,
            "seconds": round(report.seconds, 3),
            "replays": report.replays,
            "verified": report.verified,
            "complete": not (report.interrupted or report.exhausted),
            "text": small.violation.detail.text if small.violation else "",
        }
        lines.append(Line("minimized", _shrunk(before, report, hint)))
        if small is not trace and original_text(small.header, small.violation):
            lines.append(Line("", f"its violation: {data['minimized']['text']}", hang=2))
    if not len(trace):
        lines.append(Line("remedy", "correct how the nodes start, or what is checked"))
    if finding is not None:
        data["finding"] = finding.data
        lines.extend(finding.lines)
    if confirmed is not None:
        data["confirmed"] = confirmed.data
        lines.extend(confirmed.lines)
    return Message("violation", data, (*lines, *after(next_commands)))


def readable(text: str) -> str:
    """The beginning and the end of a long text, and how much there is; traces and NDJSON hold the whole."""
    if len(text) <= TEXT_MAX:
        return text
    half = TEXT_MAX // 2
    return f"{text[:half]} … {text[-half:]}; {count(len(text))} characters in the trace"


def _title(title: str, detail: str, where: str, head: str) -> list[Line]:
    whole = f"{title}  ({detail})   {where}"
    tight = HEAD - 1  # one blank behind the word
    if len(whole) + tight <= WIDTH:
        return [Line(head, whole, "bad", room=tight)]
    first = f"{title}  ({detail})"
    return [Line(head, first, "bad", room=tight), Line("", where)]


def _shrunk(before: int, report: Report, hint: str) -> str:
    small = report.trace
    if not len(small):
        return "to no event at all: it fails when the nodes start"
    kept = len(small) if small.chosen is None else len(small.chosen)
    ordinary = (
        "" if kept == len(small) else f" and {count(len(small) - kept)} in the ordinary order"
    )
    text = (
        f"{count(before)} -> {plural(kept, 'event')} "
        f"({plural(small.externals, 'external')}){ordinary} in {report.seconds:.1f} s, "
        f"{plural(report.replays, 'replay')}"
    )
    if report.interrupted:
        return text + "; interrupted, the smallest so far"
    if report.exhausted:
        return text + "; budget used up, the smallest so far"
    if before == kept:
        return text + "; no event could be removed"
    return text + hint


def stage(one: Stage, first: bool) -> Message:
    """One pass of a minimization; the first brings the head of the table."""
    row = (
        f"{one.name:<14}{count(one.before):>8}{count(one.after):>8}{count(one.replays):>9}"
        f"{one.seconds:>9.2f}"
    )
    head = f"{'':<14}{'before':>8}{'after':>8}{'replays':>9}{'seconds':>9}"
    lines = (Line("stage", head, wrap=False),) if first else ()
    data = {
        "name": one.name, "before": one.before, "after": one.after, "replays": one.replays,
        "seconds": round(one.seconds, 3),
    }  # fmt: skip
    return Message("stage", data, (*lines, Line("", row, wrap=False)))


def new_value(found: NewValue) -> Message:
    """A watched value has changed."""
    node, field = found.field or ("", "")
    data = {
        "step": found.step, "expression": found.word, "node": node, "field": field, "value": found.value,
        "event": found.event, "stack": list(found.stack),
    }  # fmt: skip
    text = f"{found.step:>6}  {found.word} = {found.value}  ({found.event})"
    lines = [Line("watch", text, wrap=False)]
    if found.stack:
        lines.append(Line("", "        " + " < ".join(found.stack), wrap=False))
    return Message("watch", data, tuple(lines))


def diverged(
    divergence: Divergence, times: str, next_commands: Sequence[str], cause: str = ""
) -> Message:
    """Where a replay left the record, and what usually does that.  cause: the one that we know."""
    first, *rest = divergence.describe().split("\n")
    data = {
        "step": divergence.step + 1, "event": divergence.event, "what": divergence.what,
        "expected": divergence.expected, "got": divergence.got,
        "enabled": list(divergence.enabled), "text": divergence.describe(),
        "cause": cause, "next": list(next_commands),
    }  # fmt: skip
    lines = [Line("DIVERGED", f"{first}{times}", "bad", room=HEAD - 1)]
    if cause:
        rest[-1] = f"cause: {cause}"  # in place of the usual ones
    lines += [_divergence_row(row) for row in rest]
    return Message("divergence", data, (*lines, *after(next_commands)))


def _divergence_row(row: str) -> Line:
    word, _, text = row.strip().partition("  ")
    if row.startswith("  ") and text:
        return Line(word, text.strip(), "warn")
    head, _, text = row.partition(": ")
    return Line(head.removeprefix("usual ") if text else "", (text or head).strip(), "warn")


def refused(one: RefusedRuns, runs: int, seed: int) -> Message:
    """An error that ended some runs of a hunt, which went on.  seed: of the first of them."""
    error = one.error
    lines = [
        Line("error", f"{plural(one.count, 'run')} of {count(runs)} ended in: {error.what}", "bad")
    ]
    lines += [Line("where", error.where)] if error.where else []
    lines += [Line("remedy", error.remedy)] if error.remedy else []
    lines += [Line("first", f"seed {seed}")]
    data = {
        "error": error.kind, "what": error.what, "where": error.where,
        "remedy": error.remedy, "count": one.count, "seed": seed,
    }  # fmt: skip
    return Message("refused", data, tuple(lines))


def summary(
    verdict: str,
    code: ExitCode,
    lines: Sequence[Line] = (),
    next_commands: Sequence[str] = (),
    **data: Any,
) -> Message:
    """The last message of every command in NDJSON; `lines` is what people still need to hear."""
    payload = {"verdict": verdict, "exit": int(code), **data, "next": list(next_commands)}
    return Message(SUMMARY, payload, (*lines, *after(next_commands)))


def failure(what: str, where: str, remedy: str, code: int, next_commands: Sequence[str]) -> Message:
    """Why a command could not do its work."""
    lines = [Line("error", what, "bad")]
    if where:
        lines.append(Line("where", where))
    if remedy:
        lines.append(Line("remedy", remedy))
    data = {"what": what, "where": where, "remedy": remedy, "exit": code}
    data["next"] = list(next_commands)
    return Message("error", data, (*lines, *after(next_commands)))
