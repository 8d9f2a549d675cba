"""Run one schedule in several processes that differ in one thing that must not matter.

Which process deviates points to the cause. If two equal processes differ, it is time, entropy or
addresses; with another threshold of the garbage collector, it is finalizers; with another hash seed,
it is the order of a set. Each process makes the run from the seed, replays it, and writes the trace
to a file. `suspects.py` then lists the source lines that may be responsible.
"""

from __future__ import annotations

import gc
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from demi.confinement.scope import own_process
from demi.core.atomic_write import write
from demi.core.errors import (
    DemiError,
    DivergenceError,
    ExitCode,
    TargetError,
    raised_at,
    raised_by_user,
)
from demi.core.events import Kind, Program
from demi.core.real_time import SLOWDOWN
from demi.core.target import Profile
from demi.engine.loading.project import Project, make_subject, parse_sets, setting_options
from demi.interpose.python.sandbox import allow, allowed

if TYPE_CHECKING:
    from demi.core.world import World
    from demi.scheduler.replay import Divergence
    from demi.trace.model import Trace


MAX_IDLE_SECONDS = 120.0 * SLOWDOWN  # a process that uses no CPU for this long hangs
MAX_CPU_SECONDS = 300.0 * SLOWDOWN  # of demi itself in one process; even large servers need less
HASH_ORDER = "the order of a set or of hash()"
COLLECTOR = "the garbage collector: __del__, weak references, or caches that it clears"
ENVIRONMENT = "time, entropy, id() or addresses, files, or threads: two equal processes differ"
LEFTOVER_STATE = (
    "state that one run leaves to the next: a module, a class attribute, a cache, a file"
)


@dataclass(frozen=True, slots=True)
class ProcessVariant:
    """The conditions under which one process runs.

    hash_seed: its PYTHONHASHSEED.
    threshold: that of the garbage collector, or 0 to switch it off.
    cause: the likely cause if this process differs from the first.
    """

    hash_seed: int
    threshold: int
    cause: str

    @property
    def text(self) -> str:
        """A description such as `hash seed 1, collector 700`."""
        return f"hash seed {self.hash_seed}, collector {self.threshold or 'off'}"


@dataclass(frozen=True, slots=True)
class Schedule:
    """The target, settings, seed and step limit of the run that a determinism check repeats in each
    process. The first seed from `seed` on that generates an input is used.
    """

    spec: str
    bug: str
    sets: tuple[str, ...]
    seed: int
    steps: int
    profile: str = ""

    @property
    def arguments(self) -> list[str]:
        """The target and its settings as command-line arguments."""
        return [self.spec, *setting_options(self.bug, self.sets)]


@dataclass(frozen=True, slots=True)
class Mismatch:
    """Two runs that should be equal but are not.

    variant: the process that differs, or None if two runs in one process differ.
    call: the first system call that differs, for programs that run as processes.
    """

    divergence: Divergence
    cause: str
    trace: Trace
    variant: ProcessVariant | None
    call: str = ""


def process_variants(hash_seeds: int, pinned: str = "") -> list[ProcessVariant]:
    """Return the process configurations that a determinism check compares: two identical ones, one with
    very frequent garbage collection, and one for each further hash seed.

    If the target has a `pinned` hash seed, no other is tried.
    """
    seed = int(pinned or 0)
    others = [
        ProcessVariant(other, (700, 0, 50)[other % 3], HASH_ORDER) for other in range(1, hash_seeds)
    ]
    first = [
        ProcessVariant(seed, 700, ""),
        ProcessVariant(seed, 700, ENVIRONMENT),
        ProcessVariant(seed, 1, COLLECTOR),
    ]
    return first if pinned else [*first, *others]


def compare_processes(
    schedule: Schedule,
    processes: Sequence[ProcessVariant],
    on_start: Callable[[int], None],
    notes: set[str] | None = None,
) -> tuple[Trace, Mismatch | None]:
    """Make the same run in a new process for each variant, and return its trace with the first mismatch,
    or with None if all agree. Raise the error of a failing process. `notes` gets remarks on the host.
    """
    from demi.scheduler.replay import first_divergence

    first: Trace | None = None
    for number, variant in enumerate(processes):
        on_start(number)
        trace, inside, call = run_in_process(schedule, variant, notes)
        if inside is not None:
            cause = (
                LEFTOVER_STATE
                if number or _has_same_first_run(schedule, processes[1:2], trace)
                else ENVIRONMENT
            )
            return trace, Mismatch(inside, cause, trace, None, call)
        if first is None:
            first = trace
            continue
        found = first_divergence(first, trace)
        if found is not None:
            return first, Mismatch(found, variant.cause, first, variant)
    assert first is not None
    return first, None


def _has_same_first_run(schedule: Schedule, double: Sequence[ProcessVariant], trace: Trace) -> bool:
    """Return whether a fresh process for each variant in `double` produces the same run as `trace`."""
    from demi.scheduler.replay import first_divergence

    return all(
        first_divergence(trace, run_in_process(schedule, item)[0]) is None for item in double
    )


def run_in_process(
    schedule: Schedule, variant: ProcessVariant, notes: set[str] | None = None
) -> tuple[Trace, Divergence | None, str]:
    """Execute a schedule in a new Python process configured by `variant`, and replay it in that same
    process. Raise DemiError if the process fails.

    Return the trace, the divergence of the replay, and the first system call that differed.
    """
    from demi.scheduler.replay import Divergence
    from demi.trace.codec import load

    environment = {**os.environ, "PYTHONHASHSEED": str(variant.hash_seed), "NO_COLOR": "1"}
    with tempfile.TemporaryDirectory(prefix="demi-check-") as folder:
        request = {
            **asdict(schedule),
            "threshold": variant.threshold,
            "folder": folder,
            "escapes": allowed(),
        }
        process = subprocess.Popen(
            [sys.executable, "-m", "demi.engine.determinism"],
            env=environment,
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        with process:
            errors = _wait_for_stderr(process, json.dumps(request), schedule.spec)
        written = Path(folder) / "answer.json"
        if not written.is_file():
            last = (errors.strip().splitlines() or ["no output"])[-1]
            raise TargetError(
                f"the process died with exit code {process.returncode}: {last}"[:300],
                where=schedule.spec,
                remedy="run the target's code by itself",
            )
        answer: dict[str, Any] = json.loads(written.read_text("utf-8"))
        if "what" in answer:
            kind = DivergenceError if answer["exit"] == ExitCode.DIVERGED else TargetError
            raise kind(answer["what"], where=answer["where"], remedy=answer["remedy"])
        if notes is not None:
            notes.update(answer["notes"])
        found = answer["divergence"]
        trace = load(Path(folder) / "trace.jsonl")
        return trace, Divergence(**found) if found else None, answer["call"]


def _wait_for_stderr(process: subprocess.Popen[str], request: str, target: str) -> str:
    """Wait for a process and return its standard error.

    On a busy machine it may take as long as it needs. If it hangs, kill it and raise TargetError.
    """
    import psutil

    child = psutil.Process(process.pid)
    last_progress = time.monotonic()
    before = 0.0
    given: str | None = request
    while True:
        try:
            return process.communicate(given, timeout=1)[1]
        except subprocess.TimeoutExpired:
            given = None  # it has been sent
            used = sum(child.cpu_times()[:2])  # of demi; programs that it intercepts have their own
            if used >= before + 0.1:
                last_progress = time.monotonic()
                before = used
            is_idle = time.monotonic() - last_progress > MAX_IDLE_SECONDS
            if is_idle or used > MAX_CPU_SECONDS:
                process.kill()
                did = (
                    f"did nothing for {MAX_IDLE_SECONDS:.0f} s"
                    if is_idle
                    else f"computed for {used:.0f} s"
                )
                raise TargetError(
                    f"the check was stopped, because one of its processes {did} and did not end",
                    where=target,
                    remedy="check whether a handler loops or blocks, or use fewer --steps",
                ) from None
        except BaseException:
            process.kill()
            raise


DEFAULT_SEED = 1  # fixed, so that the check itself is repeatable
MAX_SEEDS_TRIED = 20  # after that, the target is taken to have no inputs


def first_program(profile: Profile, names: Sequence[str], seed: int) -> tuple[int, Program]:
    """Return the first seed from `seed` on that generates an input, and its program.

    For the default seed, return the one with the most inputs among the next few: one message
    says little about a target, and faults alone say nothing.
    """
    from demi.fuzzer.plan import generate

    found = (seed, generate(profile, names, seed))
    most = 0
    for candidate in range(seed, seed + MAX_SEEDS_TRIED):
        program = generate(profile, names, candidate)
        inputs = sum(item.kind == Kind.INJECT for item in program.externals())
        if inputs > most:
            found = (candidate, program)
            most = inputs
        if most and seed != DEFAULT_SEED:
            break
    return found


def _run_in_this_process(request: dict[str, Any]) -> dict[str, object]:
    """Do the work of a child process: write the trace, and return the result as JSON data."""
    from demi.fuzzer.warm_up import execute_from_start, start_of
    from demi.scheduler.execute import Recording
    from demi.scheduler.outcome import Observer, Outcome
    from demi.scheduler.replay import repeat_and_compare
    from demi.scheduler.strategies.base import make_strategy
    from demi.trace.codec import save

    gc.set_threshold(request["threshold"])
    allow(request["escapes"])
    project = Project(request["profile"], ensure_hash_seed=lambda seed: None)  # the parent chose it
    try:
        loaded = project.load(request["spec"])
        target = loaded.target
        config = project.configure(loaded, request["bug"], parse_sets(target, request["sets"]))
        subject = make_subject(target, config)
        profile = target.profile(config)
        seed, program = first_program(profile, subject.world.names, request["seed"])
        strategy = make_strategy(profile.strategy, profile)
        steps = min(profile.steps, request["steps"])
        # A slow start is paid once in each process; comparing the processes checks it.
        start = start_of(subject)

        def run(steps: int, observer: Observer | None = None) -> Outcome:
            """Make the run for a number of steps in a fresh session, with an observer attached."""
            session = subject.session(seed)
            return execute_from_start(
                subject, start, strategy, session, program=program, steps=steps, observer=observer
            )

        recording = Recording(subject)
        trace = recording.trace(run(steps, recording), seed, strategy.name)
        divergence = repeat_and_compare(subject, trace)
        save(trace, Path(request["folder"]) / "trace.jsonl")
        call = ""
        if divergence is not None:
            length = divergence.step + 1
            call = _first_differing_syscall(subject.world, lambda: run(length - start.found_steps))
        subject.world.close()
    except DemiError as error:
        return {
            "what": error.what,
            "where": error.where,
            "remedy": error.remedy,
            "exit": int(error.exit_code),
        }
    except Exception as error:
        if not raised_by_user(error):
            raise
        return {
            "what": f"the target fails: {error}{raised_at(error)}"[:400],
            "where": request["spec"],
            "remedy": "correct the target's code",
            "exit": int(ExitCode.USAGE),
        }
    found = asdict(divergence) if divergence else None
    return {"divergence": found, "call": call, "notes": _describe_host(subject.world)}


def _describe_host(world: World) -> list[str]:
    """For a world of processes, name the shortcuts that are off and the unusual traits of the host."""
    from demi.interpose.processes.fast_paths import FAST_PATHS, why_off
    from demi.scheduler.sources import host_traits

    usual, traits = host_traits(world)
    notes = [
        f"{name} is {value} here, so a trace may not replay where it is {usual[name]}"
        for name, value in traits.items()
    ]
    if usual and (off := [f"{name} ({why_off(name)})" for name in FAST_PATHS if why_off(name)]):
        notes.append(f"these shortcuts are off, which only costs time: {', '.join(off)}")
    return notes


def _first_differing_syscall(world: World, run: Callable[[], object]) -> str:
    """Return the first system call that differs in two runs, or "" if no processes are traced."""
    from demi.interpose.processes.supervisor import first_difference
    from demi.interpose.processes.world import processes  # slow to import

    traced = processes(world)
    return "" if traced is None else first_difference(traced.kernel, run)


if __name__ == "__main__":
    own_process()  # Only then is an application confined when it is loaded.
    request = json.load(sys.stdin)
    answer_path = Path(request["folder"]) / "answer.json"
    text = json.dumps(_run_in_this_process(request))
    write(answer_path, text)  # This process may be confined by now.
