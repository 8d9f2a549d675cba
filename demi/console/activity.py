"""Describe what happened in the runs of a search that found nothing, and what never did."""

from __future__ import annotations

import re
from collections import Counter

from demi.console.messages import COMBINATIONS_TRIED
from demi.console.writer import Line
from demi.core.calls import status_of
from demi.core.clusters.client_lines import BEGINS, OK
from demi.core.clusters.operations import parse_event
from demi.core.errors import nearest
from demi.core.exercise import (
    ACTION,
    ASSERTION,
    BAD_STATUS,
    END,
    EXCHANGE,
    FAULT,
    FINAL_READS,
    FUNCTION,
    NEEDS_WORKERS,
    NOTICED,
    READ_OF,
    RECENT,
    TIMER,
    Exercise,
    Gap,
    Inconclusive,
)
from demi.core.formatting import count, plural
from demi.core.target import LATE
from demi.faults.kinds import BY_NAME, Role
from demi.fuzzer.diagnostics import NO_RESPONSE_PREFIX
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.results import HuntResult
from demi.scheduler.outcome import ExitReason

_FEW_DELIVERED = 0.1
"""The summary warns if less than this share of the sent packets was delivered."""

NEVER_QUIESCENT = (
    "an invariant that waits for quiescence needs more --steps, or must be checked after every step"
)
MAX_NAMES = 8
MAX_LINKS = 4
MAX_LOG_LINES = 3
MAX_LOG_LINE_WIDTH = 100

_TRACEBACK_FRAME = re.compile(r"(stderr: )?(\s|==|--|Traceback \(|$)")
_LOW_LEVEL = re.compile(r"(stderr: )?(INFO|DEBUG)\b")
_COMPLAINT = re.compile(r"error|exception|warn|critical|fail|refuse|timed out|timeout|raised", re.I)
_LASTING_GAPS = Gap.NO_MESSAGE, Gap.NO_SUCCESS, Gap.NO_END, Gap.NO_FINAL_READS, Gap.CUT_OFF
_ENDINGS = {
    ExitReason.QUIESCENCE.value: "ended when nothing was left to happen",
    ExitReason.TIME.value: "reached their time limit (life)",
    ExitReason.STEPS.value: "reached their step limit",
    ExitReason.REPETITION.value: "were ended when they only repeated themselves",
    ExitReason.VIOLATION.value: "ended in a violation that was not searched for",
    ExitReason.STRATEGY.value: "ran to the end of their schedule",
}


def was_cut_off(result: HuntResult) -> bool:
    """Return whether every run ended at its step limit, or earlier because it repeated itself."""
    return bool(result.ends) and {*result.ends} <= {
        ExitReason.STEPS.value,
        ExitReason.REPETITION.value,
    }


def inconclusive_data(inconclusive: Inconclusive | None) -> dict[str, str] | None:
    """Return the value of the JSON key `inconclusive`."""
    if inconclusive is None:
        return None
    return {"gap": inconclusive.gap.value, "why": inconclusive.why, "remedy": inconclusive.remedy}


def activity_lines(result: HuntResult) -> list[Line]:
    """Return the lines that say what a search without a finding has exercised: its inputs, states and log
    lines, and what never happened.
    """
    stats = result.activity
    if not stats.runs:
        return []
    endings = [f"{count(runs)} {_ENDINGS.get(end, end)}" for end, runs in result.ends.items()]
    style = "head" if stats.inputs or stats.passed else "warn"
    lines = [Line("runs", "; ".join([_describe_inputs(result), *endings]), style)]
    if stats.goals & {FINAL_READS} or any(kind == END for kind, _ in stats.goals):
        lines.append(Line("reached", describe_progress(stats)))
    lines += control_lines(stats)
    if stats.combinations:
        lines.append(Line("faults", COMBINATIONS_TRIED.format(**stats.combinations)))
    if stats.packets:
        sent = count(stats.packets["sent"])
        delivered = count(stats.packets["delivered"])
        sample = "" if stats.runs == result.runs else f" in {_describe_sample(result)}"
        text = f"{sent} sent by hosts and {delivered} delivered{sample}"
        if 0 < stats.packets["delivered"] < _FEW_DELIVERED * stats.packets["sent"]:
            text += (
                "; unless the policy drops the others, forwarding was hardly tested, so check"
                " --topology, and that the controller is ready at the first input (--settle)"
            )
            lines.append(Line("packets", text, "warn"))
        else:
            lines.append(Line("packets", text))
    if stats.states:
        lines.append(Line("states", _describe_states(stats, result.runs)))
    for name, runs in sorted(stats.open_obligations.items()):
        sample = plural(stats.runs, "run" if stats.runs == result.runs else "sampled run")
        text = f"{name} was still unmet at the end of {count(runs)} of {sample}"
        lines.append(Line("open", text, "warn"))
    for (kind, nodes), runs in sorted(stats.happened.items()):
        if kind == EXCHANGE:
            text = (
                f"messages between {nodes} filled most of {plural(runs, 'run')}; if that is a livelock,"
                " @target.eventually(events=N) reports it"
            )
            lines.append(Line("loop", text, "warn"))
    lines += [Line("left out", text, "warn") for text in describe_omissions(stats)]
    lines += [Line("untested", text, "warn") for text in _untested_operations(stats)]
    where = f" in {_describe_sample(result)}"
    lines += [Line("never", text, "warn") for text in _describe_unseen_events(stats, where)]
    lines += [Line("never", text, "warn") for text in _describe_unreached_code(stats)]
    if stats.never_applied and was_cut_off(result):
        lines.append(Line("never", f"became quiescent{where}: {NEVER_QUIESCENT}", "warn"))
    logged = _notable_log_lines(stats)
    lines += [Line("logged", text) for text in logged[:MAX_LOG_LINES]]
    if len(logged) > MAX_LOG_LINES:
        lines.append(Line("", f"and {plural(len(logged) - MAX_LOG_LINES, 'other line')}"))
    return lines


def effect_lines(result: HuntResult) -> list[Line]:
    """Say how often each fault has hit a cluster, and how often each action has succeeded."""
    record = result.activity
    sample = "" if record.runs == result.runs else f" in {_describe_sample(result)}"
    faults = [f"{name} {count(times)}" for name, times in record.count_effects(FAULT).items()]
    actions = [
        f"{name} {count(record.effects.get((kind, name), 0))} of {count(times)}"
        for (kind, name), times in sorted(record.attempts.items())
        if kind == ACTION
    ]
    rows = ("faults", f"took effect{sample}", faults), ("actions", "succeeded", actions)
    return [Line(head, f"{verb}: {', '.join(row)}") for head, verb, row in rows if row]


def first_run_lines(record: Exercise) -> list[Line]:
    """Say what the first run has exercised, so that the user can tell whether to wait for more."""
    if not record.runs or record.races_requests:
        return []  # The search of a web application announces its own first results.
    if operations := record.count_judged()["successful_operations"]:
        # They show that the servers work, which the messages of each link would only suggest.
        made = plural(sum(record.count_effects(FAULT).values()), "fault")
        parts = [f"{plural(operations, 'operation')} succeeded, with {made}"]
    else:
        made = plural(_count_faults(record), "fault")
        # Programs that work by themselves need no inputs.
        if record.requests() or not record.faults():
            made = f"{plural(record.requests(), 'input')}, {made}"
        parts = [made, _describe_messages(record)]
    lines = [Line("run 1", "; ".join([*parts, *_describe_ends(record)]))]
    doubt = record.doubt
    # That one run has no fault, say, is chance. These gaps mostly have a cause that lasts.
    if doubt is not None and doubt.gap in _LASTING_GAPS:
        lines.append(gap_line(doubt))
    return lines


def gap_line(gap: Inconclusive) -> Line:
    """Say what would keep a search from passing if it ended now."""
    return Line("so far", f"{gap.why}; {gap.remedy}", "warn")


_CONTROLS = {
    NOTICED: "the checks noticed when one more run erased all stored data",
    NEEDS_WORKERS: "no job was done when one more run paused all workers",
}


def control_lines(record: Exercise) -> list[Line]:
    """Say which leases were covered, and that the control was noticed. If not, the verdict says so."""
    lines = [Line("control", _CONTROLS[record.control])] if record.control in _CONTROLS else []
    if seconds := record.lease_seconds:
        text = f"a redelivery was awaited for {seconds:.0f} s; for a longer lease, raise recovery="
        lines.append(Line("lease", text))
    return lines


def describe_progress(record: Exercise) -> str:
    """Say how far runs have come: their messages by link, their virtual time, and what has ended."""
    return "; ".join([_describe_messages(record), *_describe_ends(record)])


def _describe_messages(record: Exercise) -> str:
    links = sorted(record.delivered.items(), key=lambda link: (-link[1], link[0]))
    messages = ", ".join(f"{link} {count(number)}" for link, number in links[:MAX_LINKS])
    messages += f" and {plural(len(links) - MAX_LINKS, 'more link')}" * (len(links) > MAX_LINKS)
    return f"messages {messages}" if links else "no message arrived"


def _describe_ends(record: Exercise) -> list[str]:
    parts = []
    if record.seconds:
        parts.append(f"{round(record.seconds, 2):g} virtual seconds")
    if record.ended_programs:
        parts.append(f"{', '.join(record.ended_programs)} ended")
    if running := sorted(name for kind, name in record.open_goals if kind == END):
        parts.append(f"{', '.join(running)} did not end")
    if FINAL_READS in record.goals:
        parts.append(f"the final reads {'ran' if FINAL_READS in record.reached else 'did not run'}")
    return parts


def describe_omissions(record: Exercise) -> list[str]:
    """List what a search has left out, with one entry for each reason."""
    by_reason: dict[str, list[str]] = {}
    for name, reason in sorted(record.left_out.items()):
        by_reason.setdefault(reason, []).append(name)
    return [
        ", ".join(names[:MAX_NAMES])
        + f" and {len(names) - MAX_NAMES} more" * (len(names) > MAX_NAMES)
        + f": {reason}"
        for reason, names in by_reason.items()
    ]


def activity_in_one_line(result: HuntResult) -> str:
    """Summarize in one line what a search has exercised and what never happened, for the report of a test
    run.
    """
    stats = result.activity
    return "; ".join(
        [
            *([f"tests nothing: {result.blind.why}"] if result.blind else []),
            f"{plural(result.runs, 'run')}, {_describe_inputs(result)}",
            *(
                f"never {text}"
                for text in (*_describe_unseen_events(stats), *_describe_unreached_code(stats))
            ),
            *(f"left out {text}" for text in describe_omissions(stats)),
            *(f"logged {text}" for text in _notable_log_lines(stats)[:1]),
        ]
    )


def unused_weight_lines(plan: FuzzPlan, result: HuntResult) -> list[Line]:
    """Warn of weights for events that never occurred: often a typo, or a timer without its `!`."""
    names = {f"!{name}" if kind == TIMER else name for kind, name in result.activity.possible}
    return [
        Line(
            "weights",
            f"the target gives a weight to {name!r}, but no such event occurred; {nearest(name, names)}",
            "warn",
        )
        for name in plan.profile.weights
        if names and name not in names and name not in LATE  # demi adds those weights itself
    ]


def _count_faults(record: Exercise) -> int:
    """Return how many faults were injected, without their repairs."""
    repairs = (kind.name for kind in BY_NAME.values() if kind.role is Role.REPAIR)
    return record.faults() - sum(record.injected.get(name, 0) for name in repairs)


def _describe_inputs(result: HuntResult) -> str:
    """Describe the average number of inputs and faults per run."""
    stats = result.activity
    if stats.passed:
        operations = stats.count_judged()["successful_operations"]
        return f"{operations / len(stats.passed):.0f} successful operations per run"
    totals = {"inputs": stats.requests(), "faults": _count_faults(stats)}
    means = [f"{total / stats.runs:.1f} {name}" for name, total in totals.items() if total > 0]
    if not means and any(kind == READ_OF for kind, _ in stats.reached):
        return "the clients worked without faults"
    if not means:
        return f"no input happened in {_describe_sample(result)}"
    return f"{'' if stats.runs == result.runs else 'about '}{' and '.join(means)} per run"


def _describe_sample(result: HuntResult) -> str:
    """Return `any run`, or `the N sampled runs` if the statistics cover only a sample."""
    sampled = result.activity.runs
    return "any run" if sampled == result.runs else f"the {plural(sampled, 'sampled run')}"


def _describe_states(stats: Exercise, runs: int) -> str:
    """Say how many abstract states were seen, and whether more runs are likely to add any."""
    sampled, with_new_state = stats.recent_new_states(runs)
    sample = plural(sampled, "run" if sampled == runs else "sampled run")
    text = f"{plural(len(stats.states), 'distinct state')} in {sample}"
    if sampled <= RECENT:
        return text
    how_many = {0: "none", RECENT: "each"}.get(with_new_state, with_new_state)
    return f"{text}; {how_many} of the last {RECENT} runs reached a new state"


def _untested_operations(stats: Exercise) -> list[str]:
    """List the operations that never succeeded, as in `POST /items: 58 x 500`."""
    statuses: dict[str, Counter[int]] = {}
    for response, times in stats.response_counts.items():
        statuses.setdefault(response.partition(" ")[2], Counter())[status_of(response)] += times
    texts = [
        f"{operation} never succeeded: "
        + ", ".join(f"{times} x {status}" for status, times in sorted(seen.items()))
        for operation, seen in sorted(statuses.items())
        if operation and min(seen) >= BAD_STATUS
    ]
    answered = {
        response.partition(" ")[2] for response in stats.response_counts if status_of(response)
    }
    texts += [
        f"{response.removeprefix(NO_RESPONSE_PREFIX)} never succeeded: {times} x an error or no response"
        for response, times in sorted(stats.response_counts.items())
        if response.startswith(NO_RESPONSE_PREFIX)
        and response.removeprefix(NO_RESPONSE_PREFIX) not in answered
    ]
    texts += [
        f"{operation} never succeeded: {times} x refused: {refusal.why}"
        for operation, (times, refusal) in stats.refusals.items()
    ]
    hidden = len(texts) - MAX_NAMES
    return texts if hidden <= 0 else [*texts[:MAX_NAMES], f"and {plural(hidden, 'more operation')}"]


def _describe_unseen_events(stats: Exercise, where: str = "") -> list[str]:
    """List the events that never happened, and the invariants that never had anything to check."""
    events = list(stats.never)
    if len(events) > MAX_NAMES:
        events[MAX_NAMES:] = [f"{len(events) - MAX_NAMES} more"]
    groups = {
        "happened": events,
        "had anything to check": stats.never_applied,
        "returned or set host.state": [
            f"{node}, so invariants could not see its state" for node in stats.never_shown
        ],
    }
    return [f"{verb}{where}: {', '.join(names)}" for verb, names in groups.items() if names]


def _describe_unreached_code(stats: Exercise) -> list[str]:
    """List the program's assertions that were never met, and its functions that never ran."""
    texts = [f"reached or true: the assertion '{name}'" for name in stats.never_reached(ASSERTION)]
    if functions := stats.never_reached(FUNCTION):
        total = sum(kind == FUNCTION for kind, _ in stats.possible)
        rest = " and others, which --json lists" * (len(functions) > MAX_NAMES)
        texts.append(
            f"ran: {len(functions)} of {total} functions: {', '.join(functions[:MAX_NAMES])}{rest}"
        )
    return texts


def _notable_log_lines(stats: Exercise) -> list[str]:
    """List the program's log lines, complaints first: if every request fails, little is tested."""
    notable = [
        (line, times)
        for line, times in stats.logged.items()
        if not (_TRACEBACK_FRAME.match(line) or _is_routine(line))
    ]
    notable.sort(key=lambda item: (not _COMPLAINT.search(item[0]), -item[1], item[0]))
    runs = plural(stats.runs, "run")
    return [f"{plural(times, 'time')} in {runs}: {_shorten(line)}" for line, times in notable]


def _shorten(line: str) -> str:
    """Cut a log line to `MAX_LOG_LINE_WIDTH` characters, ending it with an ellipsis."""
    return line if len(line) <= MAX_LOG_LINE_WIDTH else line[: MAX_LOG_LINE_WIDTH - 1] + "…"


def _is_routine(line: str) -> bool:
    """Return whether a line has a low level, or says that an operation of a workload goes well."""
    event = parse_event(line)
    return event.status in (BEGINS, OK) if event else _LOW_LEVEL.match(line) is not None
