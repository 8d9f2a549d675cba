"""Prepare and run an exhaustive exploration, and save what an unfinished one has left.

A target and a trace come down to the same job: some choices are taken first, and the remaining
inputs may then happen in any order. The algorithms are in `demi/dpor`.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from demi.core.atomic_write import remove
from demi.core.clusters.client_lines import is_read_only
from demi.core.errors import DivergenceError, UsageError, nearest
from demi.core.events import External, Program, number
from demi.core.exercise import Exercise
from demi.core.formatting import plural
from demi.core.target import Profile, variable_settings
from demi.engine.loading.loader import LoadedTarget
from demi.engine.loading.project import load_entry_point, make_subject
from demi.engine.program_digest import ProgramWatch
from demi.engine.saved_searches import write_checkpoint

if TYPE_CHECKING:
    from demi.dpor.bounds import Bounds
    from demi.dpor.parallel import Part
    from demi.dpor.result import Result
    from demi.dpor.tally import SearchProgress
    from demi.scheduler.execute import Subject
    from demi.scheduler.record import Taken
    from demi.trace.model import Trace

DEFAULT_SECONDS = 120.0
"""The time limit if the user sets none: long enough for most targets, short enough to wait for."""

MIN_CLUSTER_WORKERS = 8
"""An exploration on a cluster is split for at least this many workers."""

MIN_INPUTS = 2
MAX_INPUTS = 4
"""The default number of inputs. One alone races with nothing, and each multiplies the orders."""

INPUT_SETS = 4
"""How many different sets of inputs are explored unless the user chooses a seed."""
DRAWS_PER_SET = 8


@dataclass(frozen=True, slots=True)
class ExplorationJob:
    """What to explore: `prefix` is executed first, and then every order of `program`."""

    loaded: LoadedTarget
    subject: Subject
    program: Program
    prefix: tuple[Taken, ...]
    seed: int
    missing_inputs: int = 0
    """How many more inputs the shortest run of the target has."""
    lacks_postfix: bool = False
    final_inputs: int = 0
    """How many inputs at the end of `program` wait until nothing else can happen."""

    @property
    def input_ids(self) -> list[str]:
        """The ids of the inputs whose orders are explored, and of the final ones."""
        return [external.id for external in self.program.externals()]

    def limitations(self, chosen: Mapping[str, object]) -> list[str]:
        """Describe what the exploration leaves out, given the settings that the user chose."""
        notes = []
        for name, values in variable_settings(
            self.loaded.target, self.subject.config, chosen
        ).items():
            current = self.subject.config[name]
            if others := [str(value) for value in values if value != current]:
                notes.append(f"{name} is {current}; demi fuzz also tries {', '.join(others)}")
        if self.loaded.target.profile(self.subject.config).steady_clients is not None:
            notes.append(
                "the clients never stop, so every run ends at the depth above, without waiting for a"
                " recovery; demi fuzz checks for lost writes after faults"
            )
        if self.prefix:
            events = plural(len(self.prefix), "event")
            notes.append(f"the run begins with {events} in a fixed order")
        if self.lacks_postfix:
            notes.append(
                "the target's postfix is left out, so what only its final reads show is too"
            )
        if self.final_inputs:
            notes.append(
                f"the {plural(self.final_inputs, 'final input')} of the target's postfix happen one at a"
                " time, and only in runs that become quiescent"
            )
        if self.missing_inputs:
            notes.append(
                f"every run of this target has at least {plural(self.missing_inputs, 'more input')};"
                " bugs that need them are not covered, unless you raise --items"
            )
        return notes


def has_fault_points(subject: Subject) -> bool:
    """Return whether a target is a replicated one, whose servers' system calls are intercepted."""
    clients = subject.target.profile(subject.config).steady_clients
    return clients is not None and subject.world.capabilities.how == "processes"


def describe_example_scenario(subject: Subject) -> str:
    """Return advice with a scenario whose orders can be explored, in the operations of a target."""
    clients = subject.target.profile(subject.config).steady_clients
    known = dict(clients.operations if clients else ()) or {
        "write": ("key", "value"),
        "read": ("key",),
    }
    first, *others = known
    second = next(filter(is_read_only, others), first)
    examples = {
        "key": '"x"',
        "value": "run.new_value()",
        "steps": '[["append", "k1", run.new_value()]]',
    }
    is_replicated = clients is not None and len(clients.endpoints) > 1
    lines = [
        "write a scenario such as this, and pass --scenario pair:",
        "@target.scenario",
        "def pair(run):",
    ]
    for name, where in (
        (first, ""),
        (second, "on=run.followers()[0], " if is_replicated else "client=2, "),
    ):
        arguments = "".join(f"{examples.get(one, one.upper())}, " for one in known[name])
        lines.append(f'    yield run.operation("{name}", {arguments}{where}wait=False)')
    return "\n".join(lines)


def default_input_count(profile: Profile) -> int:
    """Return how many inputs to explore by default: as many as the target's shortest run has."""
    return 0 if profile.prefix else min(max(MIN_INPUTS, profile.items[0]), MAX_INPUTS)


def explore_target(
    loaded: LoadedTarget,
    subject: Subject,
    seed: int,
    count: int | None,
    any_order: bool = False,
    with_postfix: bool = True,
) -> ExplorationJob:
    """Generate inputs from the target's fuzzing profile, and return the job that explores their possible
    orders.

    Args:
        loaded: The target.
        subject: Its world.
        seed: The seed from which the inputs are generated.
        count: The number of inputs after the target's fixed first ones, or None for the default.
        any_order: Explore the orders of the fixed first inputs, too.
        with_postfix: End every run with the inputs of the target's postfix, such as its final reads.
    """
    from demi.faults.recognize import is_request
    from demi.fuzzer.plan import with_request

    profile = loaded.target.profile(subject.config)
    count = default_input_count(profile) if count is None else count
    missing = 0 if profile.prefix else max(0, profile.items[0] - count)
    postfix = tuple(Program(profile.postfix).externals())
    lacks = not with_postfix and any(map(is_request, postfix))
    profile = replace(profile, items=(count, count), spacing=(0, 0), postfix=())
    program = with_request(subject, profile, seed)
    inputs = tuple(program.externals())
    finals = number((*inputs, *postfix))[len(inputs) :] if with_postfix else ()
    fixed = 0 if any_order else len(tuple(Program(profile.prefix).externals()))
    items = (*(program.items if any_order else inputs[fixed:]), *finals)
    return ExplorationJob(
        loaded, subject, Program(items), inputs[:fixed], seed, missing, lacks, len(finals)
    )


def vary_inputs(
    draw: Callable[[int], ExplorationJob], seed: int, most: int
) -> list[ExplorationJob]:
    """Return up to `most` jobs with different inputs, which `draw` makes from the seeds from `seed` on."""
    jobs: dict[str, ExplorationJob] = {}
    for candidate in range(seed, seed + most * DRAWS_PER_SET):
        job = draw(candidate)
        inputs = sorted(f"{external.stem} {external.args}" for external in job.program.externals())
        jobs.setdefault(repr(inputs), job)
        if len(jobs) == most:
            break
    return [*jobs.values()]


def explore_trace(
    loaded: LoadedTarget, subject: Subject, trace: Trace, kept_steps: int, location: str
) -> ExplorationJob:
    """Make a job that keeps the first steps of a trace and reorders its remaining inputs."""
    from demi.scheduler.replay import replay

    prefix: tuple[Taken, ...] = ()
    if kept_steps and len(trace):
        replayed = replay(subject, trace, until=min(kept_steps, len(trace)))
        if replayed.divergence is not None:
            raise DivergenceError(replayed.divergence.brief(), where=location)
        prefix = replayed.choices
    taken = {choice.id for choice in prefix if isinstance(choice, External)}
    rest = [entry.external() for entry in trace if entry.is_external and entry.id not in taken]
    return ExplorationJob(loaded, subject, Program(tuple(rest)), prefix, trace.header.seed)


@dataclass(frozen=True, slots=True)
class Deepening:
    """A bound that grows from `low` to `high`, with one exploration for each value."""

    name: str
    low: int
    high: int

    def widest(self, bounds: Bounds) -> Bounds:
        """Return the bounds of the last exploration."""
        return replace(bounds, **{self.name: self.high})


def parse_bounds(arguments: Sequence[str]) -> tuple[Bounds, Deepening | None]:
    """Parse arguments such as `steps=40` and `timers=1..3`. Raise UsageError."""
    from demi.dpor.bounds import Bounds

    known = tuple(Bounds.__dataclass_fields__)
    chosen: dict[str, int] = {}
    deepening = None
    for argument in arguments:
        name, _, value = argument.partition("=")
        if name not in known:
            raise UsageError(
                f"unknown bound {name!r}", where="--bound", remedy=nearest(name, known)
            )
        match = re.fullmatch(r"([0-9]{1,9})(?:\.\.([0-9]{1,9}))?", value)
        if match is None:
            raise UsageError(
                f"--bound {name} needs a number",
                remedy=f"for example --bound {name}=3, or {name}=1..3 to raise it step by step",
            )
        chosen[name] = low = int(match[1])
        if match[2] is None:
            continue
        if deepening is not None or low > int(match[2]):
            raise UsageError(
                f"--bound {argument}: only one bound may be a range, and it must go from low to high",
                remedy=f"for example --bound {name}=1..3",
            )
        deepening = Deepening(name, low, int(match[2]))
    return Bounds(**chosen), deepening


@dataclass(frozen=True, slots=True)
class Procedure:
    """The options that decide how an exhaustive exploration searches."""

    algorithm: str = "auto"
    workers: int = 1
    max_executions: int = 0
    seconds: float = 0.0
    """The time limit of all rounds together, or 0 for none."""
    all_states: bool = False
    """Cover invariants that compare several nodes at one moment."""
    checkpoint: dict[str, object] | None = None
    """What an earlier exploration left unexplored."""
    keep: int = 1
    """The number of different violations that end the exploration, or 0 to find all."""
    cluster: str = ""
    """The address of a cluster's scheduler, or "" for this machine."""
    program: ProgramWatch | None = None
    """Gives the digest with which the progress is saved."""

    @property
    def is_parallel(self) -> bool:
        """Whether the exploration uses several workers or a cluster, or resumes the checkpoint of one
        that did.
        """
        was_parallel = self.checkpoint is not None and "tasks" in self.checkpoint
        return self.workers > 1 or self.cluster != "" or was_parallel

    def check(self, deepening: Deepening | None, resume: Path | None) -> None:
        """Raise UsageError for options that cannot be combined."""
        option = "--on" if self.cluster else "-j"
        if self.is_parallel and self.algorithm not in ("auto", "source"):
            raise UsageError(
                f"{option} works only with the algorithm source",
                where=f"--algorithm {self.algorithm}",
                remedy=f"leave out {option} or --algorithm",
            )
        if self.is_parallel and self.max_executions:
            raise UsageError(
                "--max-executions works only in an exploration with a single process",
                where="--max-executions",
                remedy=f"leave out {option}, or use --max-time",
            )
        if deepening is not None and (resume is not None or self.max_executions):
            raise UsageError(
                "a bound that is given as a range cannot be combined with --resume or"
                " --max-executions",
                where=f"--bound {deepening.name}={deepening.low}..{deepening.high}",
                remedy=f"give one value, such as --bound {deepening.name}={deepening.high}",
            )


@dataclass(frozen=True, slots=True)
class ParallelProgress:
    """The progress of an exploration whose subtrees are spread over several processes."""

    total: Part
    finished_subtrees: int
    subtrees: int


OnProgress = Callable[["SearchProgress | ParallelProgress"], None]


def run_exploration(
    job: ExplorationJob, procedure: Procedure, bounds: Bounds, on_progress: OnProgress
) -> Result:
    """Explore a job within bounds."""
    from demi.dpor.explore import explore, explore_processes

    common: dict[str, Any] = {
        "bounds": bounds,
        "seconds": procedure.seconds,
        "prefix": job.prefix,
        "seed": job.seed,
        "sound_for": "global" if procedure.all_states else "local",
        "resume": procedure.checkpoint,
        "keep": procedure.keep,
        "final_inputs": job.final_inputs,
    }
    if not procedure.is_parallel:
        return explore(
            job.subject,
            job.program,
            algorithm=procedure.algorithm,
            max_executions=procedure.max_executions,
            progress=on_progress,
            **common,
        )
    target = job.loaded.target
    config = job.subject.config
    workers = procedure.workers
    cluster = None
    if procedure.cluster:
        connect = load_entry_point("demi.engines", "explore")
        cluster = partial(connect, procedure.cluster, job.loaded, job.subject)
        workers = max(workers, MIN_CLUSTER_WORKERS)
    return explore_processes(
        lambda: make_subject(target, dict(config)),
        job.program,
        workers=workers,
        progress=lambda total, done, tasks: on_progress(ParallelProgress(total, done, tasks)),
        elsewhere=cluster,
        **common,
    )


def run_deepening(
    job: ExplorationJob,
    procedure: Procedure,
    bounds: Bounds,
    deepening: Deepening,
    on_progress: OnProgress,
) -> Iterator[tuple[Bounds, Result]]:
    """Explore once for each value of a growing bound. The rounds share the time limit."""
    from demi.dpor.explore import deepen

    started = time.monotonic()

    def explore_round(bounds: Bounds) -> Result:
        """Explore with one value of the growing bound, within the time that is left."""
        left = max(0.001, procedure.seconds - (time.monotonic() - started))
        limited = replace(procedure, seconds=left if procedure.seconds else 0.0)
        return run_exploration(job, limited, bounds, on_progress)

    return deepen(explore_round, bounds, deepening.name, deepening.low, deepening.high)


def record_violations(job: ExplorationJob, result: Result) -> Iterator[Trace]:
    """Execute each violating schedule of a result again, and yield its trace."""
    from demi.scheduler.replay import record_verified

    for violation, choices in result.violations:
        seed = result.seeds.get(violation.fingerprint, job.seed)
        yield record_verified(job.subject, choices, seed, strategy=f"explore {result.algorithm}")


def record_exercise(job: ExplorationJob, bounds: Bounds, result: Result) -> Exercise:
    """Return the record of what an exploration has exercised, from runs of its inputs within its bounds."""
    from demi.dpor.tally import SearchEnd
    from demi.fuzzer.completion import lacks_invariant
    from demi.fuzzer.sampling import sample_orders

    if result.violations or not result.depth or result.ended is SearchEnd.INTERRUPTED:
        return Exercise()
    subject = job.subject
    step_limit = 0 if result.executions or result.complete else bounds.steps or 0
    record = sample_orders(subject, job.prefix, job.program, job.seed, result.depth, step_limit)
    record.lacks_invariant = lacks_invariant(subject)
    if not has_fault_points(subject):
        return record
    from demi.fuzzer.clusters.control import complete_evidence  # Only clusters need it.

    return complete_evidence(subject, subject.target.profile(subject.config), job.seed, record)


def save_checkpoint(
    path: Path | None,
    result: Result,
    default_path: Path,
    user_set_budget: bool,
    program: ProgramWatch | None,
) -> Path | None:
    """Save what an exploration has left unexplored, and return the file if one was written.

    Without a `path`, it goes to `default_path`, unless the user's own budget ended the exploration.
    A finished exploration deletes its checkpoint.
    """
    from demi.dpor.tally import SearchEnd

    if result.resume is None:
        if path is not None:
            remove(path)
        return None
    if path is None:
        if user_set_budget and result.ended not in (SearchEnd.INTERRUPTED, SearchEnd.GONE):
            return None
        path = default_path
    write_checkpoint(path, dict(result.resume), program)
    return path
