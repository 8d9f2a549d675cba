"""Build the last message of a search: its verdict, what that is worth, and the next commands.

"Not found" is only as good as the runs behind it, so the summary says what was tried, what was left
out, and which other search may find more. `activity.py` describes what happened in the runs.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from demi.console.activity import (
    activity_lines,
    effect_lines,
    gap_line,
    inconclusive_data,
    unused_weight_lines,
    was_cut_off,
)
from demi.console.guarantees import guarantee_data, guarantee_lines
from demi.console.messages import command, list_seeds, summary
from demi.console.reach import reach_data, reach_lines
from demi.console.violation import MAY_DIFFER, finding_message, next_commands
from demi.console.workload_summary import arrange
from demi.console.writer import Line, Message
from demi.core.exercise import LOOK_RUNS, STEPS_FACTOR, TIMER, Exercise, Gap
from demi.core.formatting import clock, count, plural
from demi.core.identity import Identity, identify, is_covered
from demi.core.invariant import CRASH, Severity
from demi.core.target import EPISODES
from demi.core.world import CALLS, LOOP, Capabilities
from demi.engine.drivers import driver_for
from demi.engine.loading.budget import Limit
from demi.engine.loading.settings import format_runs
from demi.engine.prepare import PreparedHunt
from demi.engine.searching.findings import FREE_TIMERS
from demi.engine.searching.hunt import (
    decide_result,
    eligible_runs,
    limit_of,
    verdict_of,
)
from demi.engine.searching.not_tried import list_not_tried
from demi.engine.searching.search import HuntFinished
from demi.engine.searching.unreached import summarize_reach
from demi.engine.verdict import HuntVerdict
from demi.fuzzer.bounds import describe_bounds, missing_settings, races_timers
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.recipe import HOLDING
from demi.fuzzer.results import REFUSED_MAX, Advisory, HuntResult, ShareState
from demi.fuzzer.tactics import TACTICS, Dimension
from demi.scheduler.outcome import ExitReason

NO_RACES_INSIDE_NODES = (
    "races inside a node, such as between its threads or its reads and writes of a file, were not"
    " tested"
)
NO_MEMORY_RACES = (
    "threads of servers were preempted at system calls, and any worker could accept a connection;"
    " races in memory alone were not tested"
)
NO_RACES_IN_STATEMENTS = (
    "threads were preempted at system calls, and those of your programs before source lines; races"
    " inside one statement were not tested"
)
NO_ACTIONS = "what an operator does, such as a compaction; give that as admin="
KNOWN_IS_APPROXIMATE = (
    "a different bug is also treated as known if it violates the same invariant with the same"
    " types of events"
)
KNOWN_BY_LINES = (
    "a different bug is also treated as known if its runs have the same symptom and"
    " execute nearly the same code"
)
_SHARED_CLOCK = ("processes", "black box")
"""The runtimes whose timers cannot be free."""


def describe_strategy(plan: FuzzPlan) -> str:
    """Name the strategy of a plan, such as `random` or `pct depth 3`."""
    return f"{plan.strategy} depth {plan.depth}" if plan.strategy == "pct" else plan.strategy


def summarize(prepared: PreparedHunt, finished: HuntFinished) -> Message:
    """Return the summary of a finished search."""
    result = finished.result
    plan = finished.job.plan
    verdict = verdict_of(finished)
    uses_seed = driver_for(prepared.loaded.target).seeds_select_runs
    inconclusive = decide_result(result).gap
    lines = [
        *_known_lines(finished),
        *verdict_lines(
            plan,
            result,
            uses_seed,
            has_known=bool(finished.known or finished.uncompared or finished.returned),
        ),
    ]
    can = prepared.subject.world.capabilities
    if not can.exact and not result.found:
        lines.append(Line("tier", f"{can.tier}, {can.how}: {MAY_DIFFER}"))
    if verdict is HuntVerdict.NOT_FOUND:
        lines += _coverage_lines(prepared, finished)
        lines += _time_left_lines(prepared, finished)
    lines += _ending_lines(finished)
    reach = summarize_reach(result.reach, result.runs, prepared.source_folder)
    if verdict is HuntVerdict.NOT_FOUND or plan.streams_failures:
        lines += reach_lines(reach, result.runs) if reach else []
        lines += [Line("coverage", text) for text in sorted(result.reach.limits)]
    if plan.streams_failures and prepared.settings.max_time:
        lines.append(_describe_time(prepared, finished))
    lines += advisory_lines(result.advisories, plan.known)
    notes = list(driver_for(prepared.loaded.target).closing_notes(prepared.config, result))
    lines += [Line("note", text) for text in notes]
    not_tried = []
    if plan.profile.steady_clients is not None:
        if finished.guarantees:
            not_tried = list_not_tried(result.activity, plan.profile.steady_clients)
        tests_left = result.activity.tests_required - result.activity.tests_passed
        table = guarantee_lines(finished.guarantees, not_tried, tests_left)
        is_conclusive = verdict in (HuntVerdict.NOT_FOUND, HuntVerdict.VIOLATED)
        is_conclusive |= verdict is HuntVerdict.INTERRUPTED and inconclusive is None
        is_conclusive |= inconclusive is not None and inconclusive.gap is Gap.POSSIBLE
        lines = arrange(lines, table, result.activity, reach, is_conclusive=is_conclusive)
    return summary(
        verdict.value,
        verdict.exit_code,
        lines,
        _next_commands(prepared, finished, verdict),
        target=prepared.loaded.target.name,
        runs=result.runs,
        steps=result.steps,
        seed=plan.seed,
        strategy=plan.strategy,
        violations=len(result.found),
        returned=list(finished.returned),
        others=result.others,
        refused=result.lost,
        able=eligible_runs(result),
        seconds=round(finished.seconds, 3),
        limit=limit_of(finished).value,
        ends=result.ends,
        activity=result.activity.as_data(),
        inconclusive=inconclusive_data(inconclusive)
        if verdict is HuntVerdict.NOTHING_TESTED
        else None,
        advisories=[
            {
                "fingerprint": advisory.first.violation.fingerprint,
                "severity": advisory.first.violation.severity.value,
                "runs": advisory.count,
                "known": is_covered(identify(advisory.first.violation), plan.known),
            }
            for advisory in result.advisories
        ],
        notes=notes,
        guarantees=guarantee_data(finished.guarantees),
        not_tried=[one._asdict() for one in not_tried],
        open_guarantees=[row.name for row in finished.open_rows],
        reach=reach and reach_data(reach),
        unmeasured=sorted(result.reach.limits),
        uncompared=[found.seed for found in finished.uncompared],
        unsorted=[match.finding.id for match in finished.unsorted],
    )


def _describe_time(prepared: PreparedHunt, finished: HuntFinished) -> Line:
    total = finished.seconds + prepared.mode.recheck_seconds
    parts = {
        "searching": total - finished.known_seconds - finished.new_seconds,
        "on new findings": finished.new_seconds,
        "on known ones": finished.known_seconds,
    }
    shares = ", ".join(f"{100 * seconds / total:.0f} % {name}" for name, seconds in parts.items())
    return Line("time", f"{clock(total)}: {shares}")


def _time_left_lines(prepared: PreparedHunt, finished: HuntFinished) -> list[Line]:
    """Say so if the default number of runs has ended a search for which the user gave a time."""
    settings = prepared.settings
    if limit_of(finished) is not Limit.RUNS or not settings.max_time or "runs" in settings.given:
        return []
    text = (
        f"the default of {plural(settings.runs, 'run')} ended the search before its time was up;"
        " add -n unlimited to use all of it"
    )
    return [Line("limit", text, "warn")]


def _ending_lines(finished: HuntFinished) -> list[Line]:
    """Say why a search has ended by itself, or which rows an early end has left open."""
    limit = limit_of(finished)
    if limit is Limit.SETTLED:
        text = f"the search has ended by itself after {clock(finished.seconds)}"
        text += ", since each row that it can test is settled" if finished.guarantees else ""
        return [Line("limit", text)]
    if limit not in (Limit.INTERRUPT, Limit.TIME) or not finished.open_rows:
        return []
    titles = ", ".join(f'"{row.title}"' for row in finished.open_rows)
    advice = "; --resume goes on with them" if finished.is_resumable else ""
    return [Line("open", f"further runs may settle {titles}{advice}", "warn")]


def verdict_lines(
    plan: FuzzPlan, result: HuntResult, uses_seed: bool = True, *, has_known: bool = False
) -> list[Line]:
    """Explain the verdict of a search. Without `uses_seed`, the runs do not depend on seeds."""
    verdict, inconclusive = decide_result(result)
    runs = _describe_runs(plan, result, uses_seed)
    if verdict is HuntVerdict.INTERRUPTED:
        text = f"interrupted after {runs}; {plural(len(result.found), 'violation')} saved"
        gaps = map(gap_line, result.activity.list_setup_gaps()[:1])
        return [Line("stopped", text, "warn"), *gaps, *_other_violation_lines(plan, result)]
    if verdict is HuntVerdict.VIOLATED:
        return _other_violation_lines(plan, result) if plan.each else []
    if not result.runs:
        if not result.timed_out:
            return [Line("nothing", "ran, because the budget allows no run", "bad")]
        text = "finished, because the time ran out during the first run"
        text += f", and {result.activity.unanswered}" if result.activity.last_log_lines else ""
        text += f"; in a first attempt, {why}" if (why := result.activity.unready) else ""
        return [Line("nothing", text, "bad")]
    text = f"{plan.wanted} not found in {runs}".lstrip()
    if result.advisories and not plan.wanted:
        text = f"no certain failure found in {runs}"
    if has_known and plan.streams_failures:
        text = f"nothing new found in {runs}"
    text += " before the time ran out" if result.timed_out else ""
    if verdict is HuntVerdict.ERRORS:
        text += f", {count(result.lost)} of which ended in an error of the program"
        text += f"; stopped, because the last {REFUSED_MAX} runs all did" if result.gave_up else ""
        lines = [Line("result", f"{text}.", "bad")]
    elif verdict is HuntVerdict.NOTHING_RAN and eligible_runs(result) <= 0:
        name = plan.wanted or ", ".join(plan.only) or "other violations"
        text = f"{name} could not be tested, because every run ended in another violation first"
        lines = [Line("result", text, "bad")]
    elif inconclusive is not None:
        text = f"inconclusive after {runs}: {inconclusive.why}."
        lines = [Line("result", text, "bad"), Line("remedy", inconclusive.remedy)]
    else:
        if result.lost:
            text += f", {count(result.lost)} of which ended in an error and tested nothing"
        lines = [Line("result", f"{text}. This is not a proof.", "good")]
    return [
        *lines,
        *_other_violation_lines(plan, result),
        *activity_lines(result),
        *(effect_lines(result) if plan.strategy == EPISODES else ()),
        *unused_weight_lines(plan, result),
    ]


def advisory_lines(advisories: Sequence[Advisory], known: Sequence[Identity] = ()) -> list[Line]:
    """Count the violations that are no certain failures."""
    lines = []
    has_notes = False
    for advisory in advisories:
        violation = advisory.first.violation
        text = f"{violation.fingerprint} in {plural(advisory.count, 'run')}"
        if is_covered(identify(violation), known):
            lines.append(Line("known", f"{text}; it is in the baseline"))
        elif violation.severity is Severity.ACCEPTED:
            lines.append(Line(violation.severity.value, text, "head"))
        else:
            lines.append(Line(violation.severity.value, text, "warn"))
            has_notes |= violation.severity is Severity.NOTE
    if has_notes:
        lines.append(Line("", "notes change the exit code only with --strict"))
    return lines


def _describe_runs(plan: FuzzPlan, result: HuntResult, uses_seed: bool) -> str:
    """Describe the runs of a search, as in `1 000 runs (seeds 1-1000, random, ...)`."""
    runs = plural(result.runs, "run")
    if not result.runs:
        return runs
    if (plan.wanted or plan.only) and result.others:
        runs = f"the {count(eligible_runs(result))} of {runs} that could have shown it"
    last = plan.seed + result.runs - 1
    seeds, each = (
        (f"seeds {plan.seed}-{last}", " each") if result.runs > 1 else (f"seed {last}", "")
    )
    if plan.profile.steady_clients is not None:  # These runs go on until their verdict.
        return f"{runs} ({seeds})"
    how = f"at most {count(plan.steps)} steps{each}"
    return f"{runs} ({seeds}, {how})" if uses_seed else f"{runs} ({how})"


def _other_violation_lines(plan: FuzzPlan, result: HuntResult) -> list[Line]:
    """Return a line for each other violation that occurred, with its number of runs."""
    others = sorted(result.others.items())
    if plan.each:
        return [Line("in all", f"{plural(runs, 'run')} showed {name}") for name, runs in others]
    return [
        Line("others", f"{plural(runs, 'run')} showed {name}, which was not searched for", "warn")
        for name, runs in others
    ]


def _known_lines(finished: HuntFinished) -> list[Line]:
    """Count the runs that showed stored findings, which `--new-only` skips."""
    known = finished.known
    plan = finished.job.plan
    sightings = Counter((match.finding.id, match.finding.fingerprint) for match in known)
    lines = [
        Line("known", f"{plural(runs, 'run')} showed finding {number} ({name})")
        for (number, name), runs in sorted(sightings.items())
    ]
    if known:
        is_cluster = plan.strategy == EPISODES
        lines.append(Line("given", KNOWN_BY_LINES if is_cluster else KNOWN_IS_APPROXIMATE))
    for match in finished.unsorted:
        number = match.finding.id
        text = f"finding {number} may be new; {command('minimize', number)} shows what it needs"
        lines.append(Line("unsorted", text, "warn"))
    if seeds := [*dict.fromkeys(found.seed for found in finished.uncompared)]:
        text = (
            f"{plural(len(seeds), 'run')} with a known symptom, which may hide another bug:"
            f" {list_seeds(seeds, len(seeds))}"
        )
        lines.append(Line("skipped", text, "warn"))
    if plan.streams_failures:
        for new in finished.findings:
            if new.match is not None:
                (line,) = finding_message(new.match).lines
                lines.append(replace(line, text=f"{line.text} ({new.violation.fingerprint})"))
    for number in finished.returned:
        lines.append(Line("back", f"finding {number} seemed fixed, and fails again", "bad"))
    if finished.too_many_known and not finished.result.interrupted:
        text = f"after {plural(len(known), 'run')} with known findings; --max-time lets it continue"
        lines.append(Line("stopped", text, "warn"))
    return lines


def _coverage_lines(prepared: PreparedHunt, finished: HuntFinished) -> list[Line]:
    """Say what the runs have tried, and under which assumptions."""
    plan = finished.job.plan
    result = finished.result
    driver = driver_for(prepared.loaded.target)
    rows = {
        "tried": driver.describe_coverage(prepared.config, plan, result, finished.job.runs),
        "tactics": _describe_tactics(result.activity.tactics) if driver.seeds_select_runs else "",
        "points": _describe_points(result.share),
        "given": _untested_races(prepared.subject.world.capabilities, result.activity),
        "bounds": describe_bounds(prepared.subject, plan, result.activity)
        if driver.seeds_select_runs
        else "",
    }
    limits = []
    if was_cut_off(result):
        at_most = "at most " if ExitReason.REPETITION.value in result.ends else ""
        limits.append(
            f"every run was cut off after {at_most}{plural(plan.steps, 'step')}, so nothing later was"
            " tested; raise --steps if the inputs and their effects need more"
        )
    if ExitReason.REPETITION.value in result.ends:
        limits.append(f"with --steps {plan.steps}, no run is ended early for repeating itself")
    rows["limit"] = "; ".join(limits)
    if (clients := plan.profile.steady_clients) is not None and clients.actions == ():
        rows["untested"] = NO_ACTIONS
    if clients is not None and rows["given"].endswith(NO_RACES_INSIDE_NODES):
        rows["given"] = prepared.subject.world.capabilities.given
    return [Line(head, text) for head, text in rows.items() if text]


def _describe_points(share: ShareState) -> str:
    if not share.listed:
        return ""
    text = f"{count(share.trials - share.unjudged)} of {plural(share.listed, 'trial')} at disk operations"
    return f"{text}; demi explore makes all"


def _describe_tactics(runs: Mapping[str, int]) -> str:
    """List the tactics with their numbers of runs, if the search had disturbances to choose from."""
    names = [name for name in TACTICS if name in runs]
    kinds_of_run = sorted(runs.keys() - names)
    if not kinds_of_run and all(TACTICS[name].dimension is Dimension.EXTRA for name in names):
        return ""
    return ", ".join(f"{name} {count(runs[name])}" for name in (*names, *kinds_of_run))


def _untested_races(can: Capabilities, activity: Exercise) -> str:
    """Name the races inside nodes that the runtime cannot produce, or return ""."""
    if any(tactic.name in activity.tactics for tactic in HOLDING):
        return NO_RACES_IN_STATEMENTS
    if can.turns == CALLS and activity.has_interrupted:
        return NO_MEMORY_RACES
    return f"{can.given}: {NO_RACES_INSIDE_NODES}" if can.given and can.turns in ("", CALLS) else ""


def _next_commands(
    prepared: PreparedHunt, finished: HuntFinished, verdict: HuntVerdict
) -> list[str]:
    """Return the commands that examine the worst finding, or else the searches that may find one."""
    loaded = prepared.loaded
    subject = prepared.subject
    settings = prepared.settings
    base = ["fuzz", loaded.spec, *prepared.options]
    base += ["--new-only"] if prepared.mode.new_only else []
    cluster = ["--on", settings.on] if finished.job.cluster else []
    same = [*(["--strategy", settings.strategy] if settings.strategy else []), *cluster]
    # Without a number of runs, a search of real servers ends once its rows are settled.
    has_own_end = prepared.has_real_servers and "runs" not in settings.given
    resume = command(
        *base, *same, *([] if has_own_end else ["-n", format_runs(settings.runs)]), "--resume"
    )
    if finished.result.found:
        commands = next_commands(loaded, subject, finished.findings[0])
        if finished.open_rows and finished.is_resumable:
            commands.append(resume)
        if finished.guarantees and not finished.job.plan.each:
            # Only a search that comes to its end can say that a guarantee has held.
            limit = ["--max-time", f"{settings.max_time:g}s"] if settings.max_time else []
            commands.append(command("fuzz", loaded.spec, *prepared.options, "--each", *limit))
        return commands
    if finished.returned:
        return [command("debug", finished.returned[0])]
    commands = [
        command(*words) for words in _suggest_follow_ups(prepared, finished, verdict, base, same)
    ]
    if verdict in (HuntVerdict.NOT_FOUND, HuntVerdict.INTERRUPTED) and _should_suggest_strategy(
        prepared, finished
    ):
        other = "random" if finished.job.plan.strategy == "pct" else "pct"
        commands.append(
            command(*base, *cluster, "-n", format_runs(settings.runs), "--strategy", other)
        )
    if finished.is_resumable:
        commands.insert(0, resume)
    if finished.advisories:
        commands.insert(0, next_commands(loaded, subject, finished.advisories[0])[0])
    return commands


def _should_suggest_strategy(prepared: PreparedHunt, finished: HuntFinished) -> bool:
    """Return whether to suggest another strategy: the runs worked, so only other schedules can help."""
    result = finished.result
    was_hindered = result.refused or _ignore_options(result) or finished.too_many_known
    was_hindered = was_hindered or bool(_missing_options(prepared, finished))
    if finished.job.plan.profile.steady_clients is not None:
        return False  # The other strategies do not aim their faults.
    return not was_hindered and driver_for(prepared.loaded.target).seeds_select_runs


def _suggest_follow_ups(
    prepared: PreparedHunt,
    finished: HuntFinished,
    verdict: HuntVerdict,
    base: Sequence[str],
    same: Sequence[str],
) -> Iterator[Sequence[object]]:
    """Yield the arguments of the commands to try after a search without a finding, the best first.

    Args:
        prepared: The search.
        finished: Its result.
        verdict: Its verdict.
        base: The arguments that repeat it, without its strategy, seed and budget.
        same: Its `--strategy` and `--on`.
    """
    result = finished.result
    plan = finished.job.plan
    runs = prepared.settings.runs
    if result.refused:
        seed = plan.seed + result.refused[0].number
        yield [*base, "--strategy", plan.strategy, "--seed", seed, "-n", 1]
    elif _ignore_options(result) and not plan.each:
        yield [*base, *same, *_ignore_options(result), "-n", format_runs(runs)]
    elif finished.too_many_known and not result.interrupted:
        yield [*base, *same, "-n", format_runs(runs), "--max-time", "10m"]
    elif verdict is HuntVerdict.NOTHING_TESTED:
        yield _close_gap(prepared, finished, base, same)
    elif verdict is HuntVerdict.NOTHING_RAN and result.timed_out:
        yield [
            *base,
            *same,
            "-n",
            format_runs(runs),
            "--max-time",
            f"{10 * prepared.settings.max_time:g}s",
        ]
    elif verdict is HuntVerdict.NOTHING_RAN:
        yield [*base, *same, "-n", 1000]
    elif not driver_for(prepared.loaded.target).seeds_select_runs:
        yield [
            *base,
            *same,
            "-n",
            format_runs(10 * runs),
        ]  # later runs try other values and a third request
    else:
        yield from _wider_searches(prepared, finished, base, same)


def _wider_searches(
    prepared: PreparedHunt, finished: HuntFinished, base: Sequence[str], same: Sequence[str]
) -> Iterator[Sequence[object]]:
    """Yield searches that lift a limit of this one: its timers, its steps or its number of runs.

    Where a setting is what is missing, more runs cannot help and are not suggested. More steps are
    suggested only if every run was cut off.
    """
    can = prepared.subject.world.capabilities
    runs = prepared.settings.runs
    plan = finished.job.plan
    result = finished.result
    missing = _missing_options(prepared, finished)
    yield from ([*base, *same, "--set", option, "-n", format_runs(runs)] for option in missing)
    can_be_free = can.timers != FREE_TIMERS and can.how not in _SHARED_CLOCK
    can_be_free &= not (can.turns == LOOP and races_timers(prepared.subject, plan))
    has_timeouts = any(
        kind == TIMER and not label.endswith(":resume") for kind, label in result.activity.possible
    )
    if not missing and can_be_free and has_timeouts and _is_setting_unset(prepared, "timers"):
        yield [*base, *same, "--set", f"timers={FREE_TIMERS}", "-n", format_runs(runs)]
    if was_cut_off(result):
        longest = max(plan.steps, result.activity.step_limit)
        yield [*_with_steps(base, STEPS_FACTOR * longest), *same, "-n", format_runs(runs)]
    reach = summarize_reach(result.reach, result.runs, prepared.source_folder)
    if reach is not None and reach.unreached and not reach.is_growing:
        same_runs = ["-n", result.runs, "--seed", plan.seed]
        yield [*base, *same, *same_runs, "--lcov", "coverage.lcov"]
    elif not missing and not (prepared.has_real_servers and result.interrupted):
        # Real servers seldom get to the default number of runs.
        runs = min(runs, max(1, result.runs)) if prepared.has_real_servers else runs
        yield [*base, *same, "-n", format_runs(10 * runs), "--seed", plan.seed + result.runs]


def _missing_options(prepared: PreparedHunt, finished: HuntFinished) -> list[str]:
    """Return the values for `--set` that would let a search reach what this one could not."""
    if not driver_for(prepared.loaded.target).seeds_select_runs:
        return []
    settings = missing_settings(prepared.subject, finished.job.plan, finished.result.activity)
    return [
        f"{name}={value}" for name, value in settings.items() if _is_setting_unset(prepared, name)
    ]


def _with_steps(base: Sequence[str], steps: int) -> list[object]:
    """Return the arguments of a search with another step limit."""
    index = base.index("--steps") if "--steps" in base else len(base)
    return [*base[:index], "--steps", steps, *base[index + 2 :]]


def _close_gap(
    prepared: PreparedHunt, finished: HuntFinished, base: Sequence[str], same: Sequence[str]
) -> list[object]:
    """Return the command after an inconclusive search: one that can reach more, or else a look at a run."""
    spec = prepared.loaded.spec
    options = prepared.options
    plan = finished.job.plan
    inconclusive = decide_result(finished.result).gap
    runs = prepared.settings.runs
    assert inconclusive is not None
    if inconclusive.seed is not None:
        return [*base, *same, "--seed", inconclusive.seed, "-n", 1]
    if inconclusive.steps:
        return [*_with_steps(base, inconclusive.steps), *same, "-n", format_runs(runs)]
    if inconclusive.gap is Gap.NO_INVARIANT:
        return ["fuzz", spec, *options, "--invariant", CRASH]
    if inconclusive.gap is Gap.POSSIBLE:
        return [*base, *same, "--seed", plan.seed, "-n", format_runs(runs), "--strict"]
    may_be_chance = inconclusive.gap in (Gap.NO_INPUT, Gap.NO_FAULT, Gap.NO_PAIR, Gap.NO_WRITE)
    if may_be_chance and finished.result.runs < LOOK_RUNS:
        return [*base, *same, "-n", format_runs(max(runs, 10 * LOOK_RUNS))]
    settings = [
        word for pair in pairwise(options) if pair[0] in ("--bug", "--set") for word in pair
    ]
    return ["run", spec, *settings, "--seed", plan.seed]


def _is_setting_unset(prepared: PreparedHunt, setting: str) -> bool:
    """Return whether the target has this setting, and the user has not chosen it."""
    target = prepared.loaded.target
    exists = setting in target.defaults or setting in target.unlisted
    return exists and not any(word.startswith(f"{setting}=") for word in prepared.options)


def _ignore_options(result: HuntResult) -> list[str]:
    """Return an `--ignore` option for each other invariant that was violated, so that it no longer ends
    runs early. Crashes cannot be ignored.
    """
    names = sorted({fingerprint.split("/")[0] for fingerprint in result.others} - {CRASH})
    return [word for name in names for word in ("--ignore", name)]
