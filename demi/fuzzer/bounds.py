"""Name the bounds under which a search ran, and the settings that would lift them."""

from __future__ import annotations

import sys

from demi.core.exercise import TIMER, Exercise
from demi.core.formatting import plural
from demi.core.target import DEFAULT_HANG_SECONDS, HANG_LIMIT
from demi.core.world import CALLS, LOOP, STATEMENTS
from demi.fuzzer import tactics
from demi.fuzzer.hangs import has_no_limit
from demi.fuzzer.instrumentation import (
    build_variant,
    extended_step_limit,
    modules_to_try,
    uninstrumented_modules,
)
from demi.fuzzer.plan import FuzzPlan, has_loop_tactics
from demi.interpose.network.model import parse_policy
from demi.scheduler.execute import Subject
from demi.scheduler.strategies.delays import MAX_DELAY_SECONDS
from demi.scheduler.strategies.meetings import MAX_MEETINGS

SUGGESTED_HORIZON_SECONDS = 60


def describe_bounds(subject: Subject, plan: FuzzPlan, record: Exercise) -> str:
    """Describe for the user the search's limits on preemptions, timer delays and hangs, or return "" if
    it has none. `record` says which variants of the target have run.
    """
    bounds = [_preemption_bound(subject, plan, record), _timer_bound(subject, plan)]
    if subject.world.capabilities.turns == CALLS and bounds[0] and not record.has_interrupted:
        bounds = ["no thread was preempted, and no timeout was made to overtake a message"]
    longer = record.tactics.get(tactics.STATEMENTS.name, 0)
    if longer and (steps := extended_step_limit(subject, plan)):
        bounds.append(
            f"{plural(longer, 'run')} had up to {steps} steps, so that the program can end"
        )
    if HANG_LIMIT not in subject.config and any(map(has_no_limit, subject.invariants)):
        bounds.append(f"a hang is {DEFAULT_HANG_SECONDS:g} virtual seconds without progress")
    return "; ".join(filter(None, bounds))


def _preemption_bound(subject: Subject, plan: FuzzPlan, record: Exercise) -> str:
    """Describe how many preemptions a run can have and where, or return "" if it has none."""
    turns = subject.world.capabilities.turns
    most = plan.profile.interruptions
    if not turns or not most:
        return ""
    if turns == LOOP:
        bound = f"at most {plural(most, 'interruption')} of an event loop in a run"
        if has_loop_tactics(subject.world, plan):
            bound = f"events meet between two turns of a loop up to {MAX_MEETINGS} times in a run"
        if subject.world.capabilities.loop_threads:
            bound += "; threads run only between two of its turns"
        return bound
    bound = f"threads are preempted at up to {plural(most, 'place')} in a run"
    shuffled = f"up to {tactics.SHUFFLE_FACTOR * most} where they race"
    runs = record.tactics.get(tactics.STATEMENTS.name, 0)
    if runs and (tried := _tried_packages(subject, plan)):
        statements = f"in {plural(runs, 'run')} between the statements of {', '.join(tried)}"
        return f"{bound} ({shuffled}): where they wait or use a lock, and {statements}"
    if uninstrumented_modules(subject):
        return f"{bound}, and only where they wait or use a lock"
    return f"{bound} ({shuffled})" if turns == STATEMENTS else bound


def _tried_packages(subject: Subject, plan: FuzzPlan) -> list[str]:
    """Return the packages in all or some of whose modules the search adds preemption points itself."""
    modules = modules_to_try(subject, plan) if build_variant(subject, plan) else []
    modules = [name for name in modules if name not in sys.stdlib_module_names]
    whole = {name for name in modules if "." not in name}
    parts = {name.partition(".")[0] for name in modules} - whole
    return [*sorted(whole), *(f"parts of {name}" for name in sorted(parts))]


def _timer_bound(subject: Subject, plan: FuzzPlan) -> str:
    """Describe by how much a timer can overtake a message, or return "" if there is no bound to report."""
    capabilities = subject.world.capabilities
    if not capabilities.exact or capabilities.timers == "free":
        return ""
    seconds = (
        MAX_DELAY_SECONDS
        if races_timers(subject, plan)
        else parse_policy(capabilities.timers).horizon
    )
    if not seconds:
        return "no timer fires before a message"
    return f"timers overtake a message by at most {seconds:g} s"


def races_timers(subject: Subject, plan: FuzzPlan) -> bool:
    """Return whether the search delays messages so that timers can overtake them."""
    if subject.world.capabilities.turns == LOOP and not has_loop_tactics(subject.world, plan):
        return False
    return plan.profile.race_timers and plan.profile.interruptions > 0


def missing_settings(subject: Subject, plan: FuzzPlan, stats: Exercise) -> dict[str, str]:
    """Return the values of `switches` and `timers` to suggest when the current settings leave code or
    timers out of the search's reach.
    """
    capabilities = subject.world.capabilities
    settings = {}
    modules = [*uninstrumented_modules(subject)]
    if modules and not {*modules} <= {*_tried_packages(subject, plan)}:
        settings["switches"] = ",".join(modules)
    if capabilities.timers == "free" or not capabilities.exact or races_timers(subject, plan):
        return settings
    if capabilities.turns == CALLS:
        # All timers of a process have one name, so it is not known which of them never fired.
        if capabilities.timers == "ordered" and any(kind == TIMER for kind, _ in stats.possible):
            settings["timers"] = f"bounded({SUGGESTED_HORIZON_SECONDS})"
    elif any(event.startswith(f"{TIMER} ") for event in stats.never):
        settings["timers"] = "free"
    elif capabilities.timers == "ordered" and capabilities.loop_threads:
        # A timeout that waits for a thread is cancelled within the step that sets it, so no run shows it.
        settings["timers"] = "free"
    return settings
