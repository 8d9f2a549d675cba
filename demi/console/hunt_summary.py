"""What a hunt says at its end: the verdict, what it is worth, and the next commands.

"Not found" is worth what its runs are worth.  So runs that the program made impossible are
counted beside it, and where there are any the answer is an error; what was possible and never happened is
named, and so is what the program itself complained about.

Not here: counting it (`demi/fuzzer`), the hunt (`hunt.py`).
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING

from demi.console.hunt_store import HuntStore
from demi.console.session import CommandSession, PreparedHunt
from demi.console.writer import Line
from demi.core.calls import status_of
from demi.core.errors import ExitCode, nearest
from demi.core.formatting import count, plural
from demi.core.invariant import CRASH
from demi.core.target import LATE
from demi.engine.drivers import driver_for
from demi.engine.hunt import FindingMatch
from demi.scheduler.outcome import ExitReason

if TYPE_CHECKING:
    from demi.core.world import Capabilities
    from demi.fuzzer.diagnostics import Inconclusive, RunStats
    from demi.fuzzer.plan import FuzzPlan
    from demi.fuzzer.results import HuntResult
    from demi.trace.model import Trace

AT_REST = (
    "races inside a node, as between its threads or its reads and writes of a file, were not tried"
)
AT_CALLS = (
    "in most runs, threads of servers were stopped before system calls that others notice, and any worker"
    " could get a connection: races in memory alone were not tried"
)
ALIKE = "a bug that breaks the same invariant by the same types of events counts as known, too"
LONGER = 4  # times the steps are proposed where all runs are cut off
REFUSED_SHOWN = 3  # kinds of errors that runs ended in; the first to be mended are enough


UNTESTED = "nothing tested"  # the verdict where no run could have shown anything
FREE = "free"  # timers that may overtake messages as they like
ONE_CLOCK = "processes", "black box"  # whose timers cannot be free
MAY_DIFFER = "a run may not repeat, so what is found is a rate, not a proof"


def tell_notices(session: CommandSession, texts: Sequence[str]) -> None:
    """What a world has to say that decides nothing, each once."""
    from demi.console.messages import notice

    new = [text for text in texts if text not in session.told]
    session.told.update(new)
    for text in new:
        session.writer.note(notice("note", text))


def tell_refused(session: CommandSession, job: PreparedHunt, result: HuntResult) -> None:
    """What the program made impossible, and in how many runs."""
    from demi.console.messages import refused

    for one in result.refused[:REFUSED_SHOWN]:
        session.writer.fail(refused(one, result.runs, job.plan.seed + one.number))
    more = len(result.refused) - REFUSED_SHOWN
    if more > 0:
        tell_notices(session, [f"runs ended in {more} more kinds of errors"])


def _given(can: Capabilities, interruptions: int) -> str:
    """What of the order inside nodes was not tried; "" for nothing that is worth a line."""
    from demi.core.world import CALLS

    if can.turns == CALLS and interruptions:
        return AT_CALLS
    return f"{can.given}: {AT_REST}" if can.given and can.turns in ("", CALLS) else ""


def described(plan: FuzzPlan) -> str:
    """`pct depth 3`, `random`."""
    return f"{plan.strategy} depth {plan.depth}" if plan.strategy == "pct" else plan.strategy


def title(target: str, plan: FuzzPlan, workers: int, cluster: str) -> str:
    """What runs and where, for the screens of a running hunt.  cluster: its address, if there is one."""
    where = f"cluster {cluster}" if cluster else plural(workers, "worker")
    return f"fuzz {target}  {described(plan)}  seed {plan.seed}  {where}"


def conclude(
    session: CommandSession,
    job: PreparedHunt,
    result: HuntResult,
    seconds: float,
    memory: HuntStore | None = None,
    known: Sequence[FindingMatch] = (),
    enough: bool = False,
) -> ExitCode:
    """The last words and the exit code.

    known: findings of earlier hunts that do not count.  enough: they were so many that the hunt ended.
    """
    from demi.console.messages import command, summary

    verdict, code, lines = verdict_of(job.plan, result, missing_invariant_warning(job))
    stopped = enough and not result.interrupted
    lines = [*_known(known, stopped), *lines]
    can = job.subject.world.capabilities
    if not can.exact and not result.found:
        lines.append(Line("tier", f"{can.tier}, {can.how}: {MAY_DIFFER}"))
    if verdict == "not found":
        lines += _covered(job, result)
    driver = driver_for(job.loaded.target)
    lines += [Line("note", text) for text in driver.closing_notes(job.config, result)]
    resumable = memory is not None and memory.ended(result, verdict)
    commands: list[str] = []
    if not result.found:
        again = ["fuzz", job.loaded.spec, *job.words, *(["--new-only"] if job.new_only else [])]
        on = ["--on", job.settings.on] if job.settings.on else []
        same = [*(["--strategy", job.settings.strategy] if job.settings.strategy else []), *on]
        if result.refused:
            first = job.plan.seed + result.refused[0].number
            commands = [command(*again, "--strategy", job.plan.strategy, "--seed", first, "-n", 1)]
        elif result.others and _ignoring(result):
            commands = [command(*again, *same, *_ignoring(result), "-n", job.settings.runs)]
        elif stopped:
            commands = [command(*again, *same, "-n", job.settings.runs, "--max-time", "10m")]
        elif verdict == UNTESTED:
            commands = _to_see(job)
        elif code is ExitCode.NOTHING:
            more = (
                ["-n", job.settings.runs, "--max-time", f"{10 * job.settings.max_time:g}s"]
                if result.timed_out
                else ["-n", 1000]
            )
            commands = [command(*again, *same, *more)]
        elif not driver.seeds_select_runs:  # more runs try other values and a third request
            commands = [command(*again, *same, "-n", 10 * job.settings.runs)]
        else:
            commands = [command(*words) for words in _other_hunts(job, result, again, same, on)]
        if resumable:
            commands = [command(*again, *same, "-n", job.settings.runs, "--resume"), *commands]
    session.writer.emit(
        summary(
            verdict, code, lines, commands, target=job.loaded.target.name, runs=result.runs,
            steps=result.steps, seed=job.plan.seed, strategy=job.plan.strategy,
            violations=len(result.found), others=result.others, refused=result.lost,
            able=eligible_runs(result),
            seconds=round(seconds, 3), ends=result.ends, activity=result.activity.as_data(),
        )
    )  # fmt: skip
    return code


def _other_hunts(
    job: PreparedHunt,
    result: HuntResult,
    again: Sequence[str],
    same: Sequence[str],
    on: Sequence[str],
) -> Iterator[list[object]]:
    """The words of hunts that may find more, the best first.

    again: those of this one.  same: its strategy and cluster.  on: its cluster alone.
    """
    can, runs = job.subject.world.capabilities, job.settings.runs
    if can.timers != FREE and can.how not in ONE_CLOCK and _may_choose(job, "timers"):
        yield [*again, *same, "--set", f"timers={FREE}", "-n", runs]
    if _cut_off(result):
        at = again.index("--steps") if "--steps" in again else len(again)
        yield [*again[:at], "--steps", LONGER * job.plan.steps, *again[at + 2 :], *same, "-n", runs]
    yield [*again, *same, "-n", 10 * runs, "--seed", job.plan.seed + result.runs]
    yield [*again, *on, "-n", runs, "--strategy", "pct" if job.plan.strategy != "pct" else "random"]


def _covered(job: PreparedHunt, result: HuntResult) -> list[Line]:
    """What the runs of a hunt have tried, and under which assumptions."""
    target, can = job.loaded.target, job.subject.world.capabilities
    tried = driver_for(target).describe_coverage(job.config, job.plan, result, job.settings.runs)
    rows = {"tried": tried, "given": _given(can, job.plan.profile.interruptions)}
    if _cut_off(result):
        rows["limit"] = (
            f"each run was cut off after {plural(job.plan.steps, 'step')}, so nothing later was tried:"
            " raise --steps if the inputs and what comes of them may need more"
        )
    return [Line(head, text) for head, text in rows.items() if text]


def _cut_off(result: HuntResult) -> bool:
    """Did every run end at the limit of its steps?"""
    return [*result.ends] == [ExitReason.STEPS.value]


def missing_invariant_warning(job: PreparedHunt, *, finished: bool = True) -> Inconclusive | None:
    """What a hunt cannot find where nothing says what is wrong, unless crashes are what it looks for."""
    from demi.fuzzer.diagnostics import Inconclusive

    if job.subject.invariants or job.plan.wanted:
        return None
    remedy = "write what must hold (@target.invariant); --expect crash looks for crashes alone"
    seen = "would have been seen" if finished else "can be seen"
    return Inconclusive(f"the target has no invariant, so only a crash {seen}", remedy)


def _to_see(job: PreparedHunt) -> list[str]:
    """The command where runs show nothing: for crashes alone, or to look at one run."""
    from demi.console.messages import command

    if missing_invariant_warning(job) is not None:
        return [command("fuzz", job.loaded.spec, *job.words, "--expect", CRASH)]
    words = [word for pair in pairwise(job.words) if pair[0] in ("--bug", "--set") for word in pair]
    return [command("run", job.loaded.spec, *words, "--seed", job.plan.seed)]


def _may_choose(job: PreparedHunt, setting: str) -> bool:
    """Does the target have such a setting, which nobody has chosen?"""
    target = job.loaded.target
    known = setting in target.defaults or setting in target.unlisted
    return known and not any(str(word).startswith(f"{setting}=") for word in job.words)


def only_if(job: PreparedHunt, trace: Trace) -> str:
    """What a violation depends on that was found with other timers than the target's own; see `condition`."""
    from demi.scheduler.early_timers import describe_timer_assumption
    from demi.scheduler.execute import Subject, with_config

    target, config = job.loaded.target, dict(trace.header.config)
    usual = target.defaults.get("timers", "")
    if trace.header.timers != FREE or config.get("timers", usual) == usual:
        return ""
    if usual:
        config["timers"] = usual
    else:
        del config["timers"]
    with Subject(target, config) as other, with_config(job.subject, trace.header.config) as own:
        return (
            describe_timer_assumption(own, trace, other)
            if other.world.capabilities.timers != FREE
            else ""
        )


def eligible_runs(result: HuntResult) -> int:
    """How many runs could have shown what was looked for: they did not end in something else before."""
    return result.runs - sum(result.others.values()) - result.lost


def verdict_of(
    plan: FuzzPlan, result: HuntResult, no_invariant: Inconclusive | None = None
) -> tuple[str, ExitCode, list[Line]]:
    """What a hunt says: verdict, exit code and the lines for people."""
    if result.interrupted:
        what = f"interrupted after {_ran(plan, result)}; {plural(len(result.found), 'violation')} saved"
        stopped = Line("stopped", what, "warn")
        return "interrupted", ExitCode.INTERRUPTED, [stopped, *_others(plan, result)]
    if result.found:
        return "violated", ExitCode.VIOLATION, _others(plan, result) if plan.each else []
    if not result.runs:
        late = "ended: the time was up within the first run"
        if result.activity.words:
            late += f", and {result.activity.unanswered}"
        none = late if result.timed_out else "ran: the budget allows no run"
        nothing = Line("nothing", none, "bad")
        return "nothing ran", ExitCode.NOTHING, [nothing]
    said = f"{plan.wanted} " if plan.wanted else ""
    said += f"not found in {_ran(plan, result)}" + (
        " when the time was up" if result.timed_out else ""
    )
    behind = [*_others(plan, result), *activity_lines(result), *_idle_weights(plan, result)]
    if result.refused:
        said += f", {count(result.lost)} of which ended in an error of the program"
        said += "; stopped, because the last 20 runs all did" if result.gave_up else ""
        return "errors", ExitCode.USAGE, [Line("result", f"{said}.", "bad"), *behind]
    if not eligible_runs(result):
        name = plan.wanted or ", ".join(plan.only)
        said = f"{name} could not be shown: each run ended in another violation before"
        return "nothing ran", ExitCode.NOTHING, [Line("result", said, "bad"), *behind]
    blind = no_invariant or result.blind
    if blind is not None:
        said = f"{blind.why}. No violation in {_ran(plan, result)} says nothing."
        remedy = blind.remedy
        if blind.server_may_be_slow and _cut_off(result):
            remedy = (
                f"--steps {LONGER * plan.steps}: each run ended at its limit before it answered"
            )
        lines = [Line("result", said, "bad"), Line("remedy", remedy), *behind]
        return UNTESTED, ExitCode.NOTHING, lines
    return (
        "not found",
        ExitCode.OK,
        [Line("result", f"{said}. This is not a proof.", "good"), *behind],
    )


def _ran(plan: FuzzPlan, result: HuntResult) -> str:
    """`1 000 runs (seeds ...)`; with others, how many of them count."""
    ran = plural(result.runs, "run")
    if not result.runs:
        return ran
    if (plan.wanted or plan.only) and result.others:
        ran = f"the {count(eligible_runs(result))} of {ran} that could have shown it"
    last = plan.seed + result.runs - 1
    seeds, each = (
        (f"seeds {plan.seed}-{last}", " each") if result.runs > 1 else (f"seed {last}", "")
    )
    return f"{ran} ({seeds}, {described(plan)}, at most {count(plan.steps)} steps{each})"


def _others(plan: FuzzPlan, result: HuntResult) -> list[Line]:
    if plan.each:
        return [
            Line("in all", f"{plural(number, 'run')} showed {name}")
            for name, number in sorted(result.others.items())
        ]
    return [
        Line("others", f"{plural(number, 'run')} showed {name}, which was not searched for", "warn")
        for name, number in sorted(result.others.items())
    ]


def _known(known: Sequence[FindingMatch], stopped: bool) -> list[Line]:
    """How many runs showed findings of earlier hunts, which were not looked for."""
    often = Counter((place.finding.id, place.finding.fingerprint) for place in known)
    lines = [
        Line("known", f"{plural(count, 'run')} showed finding {number} ({name})")
        for (number, name), count in sorted(often.items())
    ]
    if known:
        lines.append(Line("given", ALIKE))
    if stopped:
        text = f"after {plural(len(known), 'run')} with known findings; with --max-time it goes on"
        lines.append(Line("stopped", text, "warn"))
    return lines


def _ignoring(result: HuntResult) -> list[str]:
    """The options that keep other violations from ending the runs; a crash always does."""
    names = sorted({fingerprint.split("/")[0] for fingerprint in result.others} - {CRASH})
    return [word for name in names for word in ("--ignore", name)]


UNRESTED = (
    "what is checked at rest needs a check after every step, or more --steps if runs are cut off"
)
NAMED_MAX = 8  # of what never happened
LOGGED_MAX = 3  # different lines of the program
LINE_MAX = 100  # cells of one of them
_FRAME = re.compile(r"(stderr: )?(\s|==|--|Traceback \(|$)")  # of a traceback all but its last line
_REMARK = re.compile(r"(stderr: )?(INFO|DEBUG)\b")  # says that all is well
_COMPLAINT = re.compile(r"error|exception|warn|critical|fail|refuse|timed out|timeout|raised", re.I)
_ENDS = {
    ExitReason.QUIESCENCE.value: "when nothing was left to happen",
    ExitReason.TIME.value: "at the end of their time (life)",
    ExitReason.STEPS.value: "at the limit of their steps",
    ExitReason.VIOLATION.value: "in a violation that was not asked for",
    ExitReason.STRATEGY.value: "when the strategy had nothing left",
}


def activity_lines(result: HuntResult) -> list[Line]:
    """The lines behind `not found`."""
    seen = result.activity
    if not seen.runs:
        return []
    ends = [f"{count(many)} ended {_ENDS.get(end, end)}" for end, many in result.ends.items()]
    lines = [Line("runs", "; ".join([_inputs(result), *ends]), "head" if seen.inputs else "warn")]
    if seen.states:
        lines.append(Line("states", _kinds(seen, result.runs)))
    for name, many in sorted(seen.owed.items()):
        which = "" if seen.runs == result.runs else " that were looked at closely"
        often = f"{count(many)} of {plural(seen.runs, 'run')}{which}"
        lines.append(Line("open", f"{name} was still owed at the end of {often}", "warn"))
    lines += [Line("asked", text, "warn") for text in _refused_always(seen)]
    where = f" in {_sample(result)}"
    lines += [Line("never", text, "warn") for text in _never(seen, where)]
    if seen.never_applied and _cut_off(result):
        lines.append(Line("never", f"came to rest{where}: {UNRESTED}", "warn"))
    logged = _commonest(seen)
    for line, many in logged[:LOGGED_MAX]:
        lines.append(Line("logged", f"{_often(many, seen)}: {_cut(line)}"))
    more = len(logged) - LOGGED_MAX
    return [*lines, *([Line("", f"and {plural(more, 'other line')}")] if more > 0 else [])]


def _kinds(seen: RunStats, runs: int) -> str:
    """How many kinds of states there were, and whether more runs would show others."""
    from demi.fuzzer.diagnostics import RECENT

    counted, new = seen.fresh(runs)
    where = plural(counted, "run") if counted == runs else f"a sample of {plural(counted, 'run')}"
    said = f"{plural(len(seen.states), 'kind')} of states in {where}"
    if counted <= RECENT:
        return said
    often = {0: "none", RECENT: "each"}.get(new, new)
    return f"{said}; {often} of its last {RECENT} runs had a new one"


def _refused_always(seen: RunStats) -> list[str]:
    """Requests that never succeeded: `POST /items: 58 x 500`; nothing is known of these."""
    from demi.fuzzer.diagnostics import BAD_STATUS, UNKNOWN

    ended = {answer.partition(" ")[2] for answer in seen.answers if status_of(answer)}
    lost = [
        f"{answer.removeprefix(UNKNOWN)}: {many} x an error or no answer, so it was not tested"
        for answer, many in sorted(seen.answers.items())
        if answer.startswith(UNKNOWN) and answer.removeprefix(UNKNOWN) not in ended
    ]
    lost += [
        f"{operation}: {many} x refused, so it was not tested: {one.why}"
        for operation, (many, one) in seen.refusals.items()
    ]
    answers: dict[str, dict[int, int]] = {}
    for answer, often in seen.answers.items():
        operation = answer.partition(" ")[2]
        by_status = answers.setdefault(operation, {})
        by_status[status_of(answer)] = by_status.get(status_of(answer), 0) + often
    refused = [
        f"{operation}: {', '.join(f'{many} x {status}' for status, many in sorted(by_status.items()))},"
        " so it was not tested"
        for operation, by_status in sorted(answers.items())
        if operation and min(by_status) >= BAD_STATUS
    ]
    refused += lost
    more = len(refused) - NAMED_MAX
    return refused if more <= 0 else [*refused[:NAMED_MAX], f"and {more} more, likewise"]


def _idle_weights(plan: FuzzPlan, result: HuntResult) -> list[Line]:
    """Weights for what never came up: often a timer without its `!`, or a slip."""
    from demi.fuzzer.diagnostics import TIMER

    names = {f"!{name}" if kind == TIMER else name for kind, name in result.activity.possible}
    given = [name for name in plan.profile.weights if name not in LATE]  # which nobody has written
    idle = [name for name in given if names and name not in names]
    return [
        Line("weights", f"name {name!r}, which never came up; {nearest(name, names)}", "warn")
        for name in idle
    ]


def in_one_line(result: HuntResult) -> str:
    """The same for the summary of a test run."""
    seen = result.activity
    logged = [f"logged {_often(many, seen)}: {_cut(line)}" for line, many in _commonest(seen)[:1]]
    never = [f"never {text}" for text in _never(seen)]
    blind = [f"tests nothing: {result.blind.why}"] if result.blind else []
    return "; ".join([*blind, f"{plural(result.runs, 'run')}, {_inputs(result)}", *never, *logged])


def _inputs(result: HuntResult) -> str:
    seen = result.activity
    inputs, faults = seen.requests(), seen.faults()
    if not inputs and not faults:
        return f"no input happened in {_sample(result)}"
    about = "" if seen.runs == result.runs else "about "
    counts = [f"{inputs / seen.runs:.1f} inputs"] * (inputs > 0)
    counts += [f"{faults / seen.runs:.1f} faults"] * (faults > 0)
    return f"{about}{' and '.join(counts)} a run"


def _never(seen: RunStats, where: str = "") -> list[str]:
    """What never happened, and which invariants never had anything to judge."""
    names = list(seen.never)
    if len(names) > NAMED_MAX:
        names[NAMED_MAX:] = [f"{len(names) - NAMED_MAX} more"]
    found = {
        "happened": names, "had anything to judge": seen.never_applied,
        "returned or set host.state": [f"{one}, so invariants saw nothing of it" for one in seen.never_shown],
    }  # fmt: skip
    return [f"{what}{where}: {', '.join(those)}" for what, those in found.items() if those]


def _sample(result: HuntResult) -> str:
    runs = result.activity.runs
    if runs == result.runs:
        return "any run"
    return f"the {plural(runs, 'run')} that {'was' if runs == 1 else 'were'} looked at closely"


def _commonest(seen: RunStats) -> list[tuple[str, int]]:
    """Lines of the program, complaints first: a run in which every request fails tests little."""
    lines = [
        one for one in seen.logged.items() if not (_FRAME.match(one[0]) or _REMARK.match(one[0]))
    ]
    return sorted(lines, key=lambda one: (not _COMPLAINT.search(one[0]), -one[1], one[0]))


def _often(many: int, seen: RunStats) -> str:
    return f"{plural(many, 'time')} in {plural(seen.runs, 'run')}"


def _cut(line: str) -> str:
    return line if len(line) <= LINE_MAX else line[: LINE_MAX - 1] + "…"
