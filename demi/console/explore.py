"""What `demi explore` explores and how: bounds, the program, one search or several, and what is left over.

A target and a trace come down to the same thing, choices taken first and inputs that
may then happen in any order, so one search serves both.  A search that was interrupted by hand is saved
even where no file was named, so that another command can go on from there.

Not here: the options and the answer (`commands/explore.py`), the form of the file (`demi/dpor/resume.py`).
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from demi.console.messages import command
from demi.console.progress import ProgressLine
from demi.console.session import (
    ANY,
    CommandSession,
    ViolationFilter,
    make_subject,
    on_cluster,
    parse_sets,
    settings_words,
)
from demi.console.writer import Line
from demi.core.atomic_write import write
from demi.core.errors import UsageError
from demi.core.formatting import count, pace, plural
from demi.core.target import judging, varied
from demi.engine.loader import LoadedTarget
from demi.engine.status import ProgressStats

if TYPE_CHECKING:
    from demi.core.events import Program
    from demi.core.target import Profile
    from demi.dpor.bounds import Bounds
    from demi.dpor.parallel import Part
    from demi.dpor.result import Result
    from demi.dpor.tally import SearchProgress as Tick
    from demi.engine.settings import Settings
    from demi.scheduler.execute import Subject
    from demi.scheduler.record import Taken


CLUSTER_WORKERS = 8  # the tree of a search on a cluster is split for so many at least


def read_rest(path: Path | None) -> dict[str, Any] | None:
    """The rest of an interrupted search.  Raises UsageError when the file is not one."""
    import msgspec

    if path is None or not path.exists():
        return None
    try:
        saved = msgspec.json.decode(path.read_bytes())
    except (OSError, msgspec.DecodeError) as error:
        raise UsageError(
            f"not a saved exploration: {error}", where=str(path), remedy="start over"
        ) from None
    if not isinstance(saved, dict) or saved.get("demi") != "explore":
        raise UsageError("not a saved exploration", where=str(path), remedy="start over")
    return saved


def keep_rest(path: Path | None, result: Result, default: Path, chosen: bool = True) -> Path | None:
    """Save what an ended search left over; a finished one leaves no file behind.

    default: where, when the user named no file and did not choose the end of the search: it was interrupted,
    or (not `chosen`) the budget was that of demi.
    """
    import msgspec

    if result.resume is None:
        if path is not None:
            path.unlink(missing_ok=True)
        return None
    if path is None:
        if chosen and result.ended.name not in ("INTERRUPTED", "GONE"):
            return None
        path = default
    write(path, msgspec.json.encode(dict(result.resume)))
    return path


def again(rest: Path) -> str:
    """The command that goes on."""
    words = sys.argv[1:]
    return command(*words, *(() if "--resume" in " ".join(words) else ("--resume", rest)))


BUDGET_SECONDS = 120.0  # where nobody named one: long enough for most, short enough to wait for
SUFFIXES = (".jsonl", ".jsonl.gz")


@dataclass(frozen=True, slots=True)
class ExplorationJob:
    """What is explored: `prefix` is taken first, then every order of the rest of `program`."""

    loaded: LoadedTarget
    subject: Subject
    program: Program
    prefix: tuple[Taken, ...]
    seed: int
    missing: int = 0  # how many inputs more the shortest run of the target has

    def notes(self, sets: Sequence[str]) -> list[str]:
        """What the search leaves out: the order of what is taken first, more inputs, and other settings.

        sets: settings that somebody chose.
        """
        target, notes = self.loaded.target, []
        for name, values in varied(target, self.subject.config, parse_sets(target, sets)).items():
            others = [str(value) for value in values if value != self.subject.config[name]]
            if others:
                here = f"{name} is {self.subject.config[name]}"
                notes.append(f"{here}; a hunt also tries {', '.join(others)}")
        if self.prefix:
            taken = plural(len(self.prefix), "event")
            notes.append(f"executed first, in this order: {taken} (the beginning)")
        if self.missing:
            notes.append(
                f"every run of this target has at least {plural(self.missing, 'input')} more: what needs"
                " them is not covered; --items draws them"
            )
        return notes


ITEMS = 2  # inputs that are drawn where none is fixed: one alone races with nothing
ITEMS_MAX = 4  # where the target's own runs have more: each input multiplies the orders


def drawn(profile: Profile) -> int:
    """How many inputs are explored unless the user says it: as many as the shortest run of the target has."""
    return 0 if profile.prefix else min(max(ITEMS, profile.items[0]), ITEMS_MAX)


@dataclass(frozen=True, slots=True)
class Request:
    """What the options say about the program."""

    bug: str
    sets: list[str]
    items: int | None
    any_order: bool
    around: int | None
    target: str
    judged: ViolationFilter = ANY

    @property
    def words(self) -> list[str]:
        """The options that choose the same system again."""
        return [*settings_words(self.bug, self.sets), *self.judged.words]


@dataclass(frozen=True, slots=True)
class Deepening:
    """One bound that grows round by round."""

    name: str
    low: int
    high: int


def parse_bounds(words: list[str]) -> tuple[Bounds, Deepening | None]:
    """`steps=40`, `timers=1..3` and the like.  Raises UsageError naming the nearest match."""
    from demi.core.errors import nearest
    from demi.dpor.bounds import Bounds

    known = tuple(Bounds.__dataclass_fields__)
    chosen: dict[str, int] = {}
    deepening = None
    for word in words:
        name, _, value = word.partition("=")
        if name not in known:
            raise UsageError(
                f"unknown bound {name!r}", where="--bound", remedy=nearest(name, known)
            )
        found = re.fullmatch(r"([0-9]{1,9})(?:\.\.([0-9]{1,9}))?", value)
        if found is None:
            raise UsageError(
                f"--bound {name} wants a number",
                remedy=f"as in --bound {name}=3, or {name}=1..3 to deepen step by step",
            )
        chosen[name] = low = int(found[1])
        if found[2] is None:
            continue
        if deepening is not None or low > int(found[2]):
            raise UsageError(
                f"--bound {word}: one bound may grow, from low to high",
                remedy=f"as in --bound {name}=1..3",
            )
        deepening = Deepening(name, low, int(found[2]))
    return Bounds(**chosen), deepening


@dataclass(frozen=True, slots=True)
class Procedure:
    """How to explore.  seconds: for all rounds, 0 for no limit.

    keep: different violations that end it, 0 for none.  on: the address of a cluster, "" for none.
    """

    algorithm: str
    workers: int
    max_executions: int
    seconds: float
    sound_for: str
    rest: dict[str, Any] | None
    keep: int = 1
    on: str = ""

    @property
    def several(self) -> bool:
        """Several processes, or what several left over."""
        return self.workers > 1 or self.on != "" or (self.rest is not None and "tasks" in self.rest)

    def check(self, deepening: Deepening | None, resume: Path | None) -> None:
        """Raises UsageError for what cannot be combined."""
        many = "--on" if self.on else "-j"
        if self.several and self.algorithm not in ("auto", "source"):
            raise UsageError(
                f"{many} works only with the algorithm source",
                where=f"--algorithm {self.algorithm}",
                remedy=f"leave out {many} or --algorithm",
            )
        if self.several and self.max_executions:
            raise UsageError(
                "only a search in one process can count its executions",
                where="--max-executions",
                remedy=f"leave out {many}, or use --max-time",
            )
        if deepening is not None and (resume is not None or self.max_executions):
            raise UsageError(
                "a bound that grows cannot be combined with --resume or --max-executions",
                where=f"--bound {deepening.name}={deepening.low}..{deepening.high}",
                remedy=f"--bound {deepening.name}={deepening.high}",
            )


ENDLESS = "no run came to its end: is a timer armed again and again? Then bound timers"
ENDLESS_RUNS = (
    3  # that were cut, and none ended: the next ones differ from them in their last steps only
)


def run(job: ExplorationJob, way: Procedure, bounds: Bounds, progress: ProgressLine) -> Result:
    from demi.dpor.explore import explore, explore_processes

    name = f"explore {job.loaded.target.name}"
    known: list[str] = []  # what was said of runs without an end

    def look(executions: int, cut: int) -> None:
        """Say early that runs do not end.  They are judged all the same, so the search goes on."""
        chosen = bounds.steps, bounds.timers, bounds.timers_per_node
        if known or executions or cut < ENDLESS_RUNS or chosen != (None, None, None):
            return
        known.append(f"{ENDLESS}, as in --bound timers=4")
        progress.remark(Line("endless", f"{known[0]}. The search goes on", "warn"))

    def tell(now: Tick) -> None:
        about = f"  about {count(now.estimate)} in all" if now.estimate else ""
        done = (
            f"{plural(now.states, 'state')}  {count(now.steps)} transitions"
            if now.states
            else f"{plural(now.executions, 'execution')}  {count(now.blocked)} blocked"
            f"{f'  {count(now.cut)} cut' if now.cut else ''}{about}"
        )
        look(now.executions or now.states, now.cut)
        progress.figures(figures(now, way.seconds, progress.elapsed, known))
        rate = pace(now.states or now.executions + now.cut, now.seconds)
        progress.tell(f"{name}  {done}{rate}  {now.seconds:.0f} s")

    def tell_part(so_far: Part, done: int, tasks: int) -> None:
        look(so_far.executions, so_far.cut)
        counts = {"executions": so_far.executions, "blocked": so_far.blocked, "subtrees": done}
        goals = {"subtrees": tasks}
        progress.figures(ProgressStats(progress.elapsed, counts, goals, ("executions",)))
        runs, blocked = plural(so_far.executions, "execution"), count(so_far.blocked)
        progress.tell(f"{name}  {runs}  {blocked} blocked  {done} of {tasks} subtrees")

    common: dict[str, Any] = {
        "bounds": bounds, "seconds": way.seconds, "prefix": job.prefix, "seed": job.seed,
        "sound_for": way.sound_for, "resume": way.rest, "keep": way.keep,
    }  # fmt: skip
    if way.several:
        target, config = job.loaded.target, job.subject.config
        return explore_processes(
            lambda: make_subject(target, dict(config)),
            job.program,
            workers=max(way.workers, CLUSTER_WORKERS) if way.on else way.workers,
            progress=tell_part,
            elsewhere=partial(on_cluster("explore"), way.on, job.loaded, job.subject.config)
            if way.on
            else None,
            **common,
        )
    return explore(
        job.subject, job.program, algorithm=way.algorithm, max_executions=way.max_executions,
        progress=tell, **common,
    )  # fmt: skip


def figures(now: Tick, seconds: float, elapsed: float, notes: Sequence[str] = ()) -> ProgressStats:
    """Where a search stands, for its screen."""
    left = max(0.0, seconds - elapsed) if seconds else -1.0
    if now.states:
        counts = {"states": now.states, "transitions": now.steps}
        return ProgressStats(elapsed, counts, {}, ("states",), (), (), left)
    counts = {"classes": now.executions, "blocked": now.blocked, "steps": now.steps}
    share = f"{100 * now.share:.1f} % of the tree as it is known now"
    return ProgressStats(
        elapsed,
        counts,
        {"classes": now.estimate},
        ("classes",),
        (share, *notes),
        now.violations,
        left,
    )


def deeper(
    job: ExplorationJob, way: Procedure, bounds: Bounds, growing: Deepening, progress: ProgressLine
) -> Iterator[tuple[Bounds, Result]]:
    """A search per round; the time is shared."""
    from demi.dpor.explore import deepen

    def within(bounds: Bounds) -> Result:
        left = max(0.001, way.seconds - progress.elapsed) if way.seconds else 0.0
        return run(job, replace(way, seconds=left), bounds, progress)

    return deepen(within, bounds, growing.name, growing.low, growing.high)


def prepare(
    session: CommandSession, settings: Settings, what: str, asked: Request
) -> ExplorationJob:
    """What the words of the command mean."""
    if what.endswith(SUFFIXES):
        return _from_trace(session, Path(what), asked)
    from demi.core.events import Program
    from demi.fuzzer.plan import with_request

    if asked.around is not None:
        raise UsageError("--around needs a trace", remedy="demi explore TRACE --around STEP")
    loaded = session.load(what)
    config = session.config(loaded, asked.bug, asked.sets)
    loaded = judged(loaded, config, asked.judged)
    profile = loaded.target.profile(config)
    items = drawn(profile) if asked.items is None else asked.items
    missing = 0 if profile.prefix else max(0, profile.items[0] - items)
    profile = replace(profile, items=(items, items), spacing=(0, 0), postfix=())
    subject = make_subject(loaded.target, config)
    program = with_request(subject, profile, settings.seed)
    if asked.any_order:
        return ExplorationJob(loaded, subject, program, (), settings.seed, missing)
    inputs = tuple(program.externals())
    first = len(tuple(Program(profile.prefix).externals()))
    return ExplorationJob(
        loaded, subject, Program(inputs[first:]), inputs[:first], settings.seed, missing
    )


def judged(loaded: LoadedTarget, config: Mapping[str, Any], by: ViolationFilter) -> LoadedTarget:
    """The target with the invariants that were asked for."""
    return replace(loaded, target=judging(loaded.target, config, by.only, by.ignored))


def _from_trace(session: CommandSession, path: Path, asked: Request) -> ExplorationJob:
    """The externals of a trace in every order, or what may follow its first `around` events."""
    from demi.core.events import External, Program
    from demi.scheduler.replay import replay

    trace = session.read(path)
    loaded, subject = session.recorded(trace, asked.target, asked.sets)
    if asked.judged != ANY:
        subject.world.close()
        loaded = judged(loaded, subject.config, asked.judged)
        subject = make_subject(loaded.target, subject.config)
    kept = min(asked.around or 0, len(trace))
    prefix: tuple[Taken, ...] = ()
    if kept:
        done = replay(subject, trace, until=kept)
        if done.divergence is not None:
            from demi.core.errors import DivergenceError

            raise DivergenceError(done.divergence.brief(), where=str(path))
        prefix = done.choices
    taken = {choice.id for choice in prefix if isinstance(choice, External)}
    rest = [e.external() for e in trace if e.is_external and e.id not in taken]
    return ExplorationJob(loaded, subject, Program(tuple(rest)), prefix, trace.header.seed)
