"""Minimizing a trace into a file, for every command that does it; and a regression test from the result.

A better trace is written as soon as it is known, so that a killed process leaves it;
and what is in the file already is not lost to a run that has not beaten it, since that first writes to
`NAME.partial.jsonl` beside it.

The time limit holds even inside a step of the target that does not return: it is interrupted as by
Ctrl-C.  The levels of the oracle are joined here, because a search around a candidate is one call of the
explorer, and no engine imports another.
"""

from __future__ import annotations

import os
import re
import signal
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from demi.console.session import CommandSession, write_file
from demi.console.writer import Line, Message
from demi.core.errors import DemiError, TraceError, UsageError, nearest
from demi.core.formatting import count, plural
from demi.core.invariant import same_bug
from demi.engine.loader import ATTRIBUTE, LoadedTarget, is_installed
from demi.trace.codec import beside, stem

if TYPE_CHECKING:
    from demi.export.regression import Import
    from demi.minimizer.driver import Report
    from demi.minimizer.model import Budget, OracleLevel
    from demi.minimizer.oracles import Around, Rate
    from demi.minimizer.problem import Problem
    from demi.scheduler.execute import Subject
    from demi.scheduler.record import Taken
    from demi.trace.model import Trace


GRACE_S = 1.0  # for the budget to end it between two steps, which is better


class OutOfTime(UsageError):
    """The time was up before the trace was replayed once."""


@dataclass
class Deadline:
    """passed: was the work interrupted because its time was over?"""

    passed: bool = False
    timer: threading.Timer | None = None

    def lift(self) -> None:
        """What comes now has no time limit: the result is recorded and verified."""
        if self.timer is not None:
            self.timer.cancel()


@contextmanager
def deadline(seconds: float) -> Iterator[Deadline]:
    """Interrupt this thread, the main one, some time after so many seconds; 0 for never.

    Raises OutOfTime where that ends all.
    """
    limit = Deadline()
    if not seconds or threading.current_thread() is not threading.main_thread():
        yield limit
        return

    def interrupt() -> None:
        limit.passed = True
        signal.pthread_kill(main, signal.SIGINT)

    main = threading.get_ident()
    before = signal.getsignal(signal.SIGINT)
    if before is signal.SIG_IGN:  # as in what a script has started with `&`
        signal.signal(signal.SIGINT, signal.default_int_handler)
    timer = limit.timer = threading.Timer(seconds + GRACE_S, interrupt)
    timer.daemon = True
    timer.start()
    try:
        yield limit
    except KeyboardInterrupt:
        if not limit.passed:
            raise
        raise OutOfTime(
            f"one replay takes longer than {seconds:g} s", where="--max-time", remedy="give it more"
        ) from None
    finally:
        timer.cancel()
        if before is signal.SIG_IGN:
            signal.signal(signal.SIGINT, before)


Size = tuple[int, int]


class ResultFile:
    """Where the traces of one minimization go."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.partial = beside(path, "partial")
        self._free = not path.exists()
        self._before = _read(path)

    def better(self, trace: Trace) -> None:
        """The best so far."""
        from demi.trace.codec import save

        beaten = self._rival(trace) and not self._as_small(trace)
        save(trace, self.path if self._free or beaten else self.partial)

    def finish(self, trace: Trace, done: bool) -> Path:
        """The result, of a minimization that came to its end or not; where it is now."""
        from demi.trace.codec import save

        keep = not done and self._rival(trace) and self._as_small(trace)
        path = self.partial if keep else self.path
        save(trace, path)
        if not keep:
            self.partial.unlink(missing_ok=True)
        return path

    def not_replaced(self) -> Message:
        """Why a result is not in the file that was asked for."""
        assert self._before is not None  # else it would be
        left = plural(len(self._before), "event")
        text = f"{self.path} holds {left} of the same run already and was not changed"
        return Message("kept", {"kept": str(self.path)}, (Line("kept", text, hang=2),))

    def _rival(self, trace: Trace) -> bool:
        """Does the file hold a run of the same original and violation?"""
        old, now = self._before, trace.violation
        if old is None or old.violation is None or now is None:
            return False
        same = same_bug(old.violation.fingerprint, now.fingerprint)
        return same and old.header.parent == trace.header.parent

    def _as_small(self, trace: Trace) -> bool:
        """Is the run in the file as small as this one, or smaller?"""
        old = self._before
        return old is not None and _size(old) <= _size(trace)


def _read(path: Path) -> Trace | None:
    from demi.trace.codec import load

    if path.is_dir():
        raise TraceError(
            "cannot write: this is a folder", where=str(path), remedy="name a file with -o"
        )
    try:
        return load(path) if path.exists() else None
    except TraceError:  # something else: it stays until the end
        return None


def _size(trace: Trace) -> Size:
    return trace.externals, len(trace)


LEVELS = ("lenient", "unexpected", "search")


def levels_up_to(name: str) -> Sequence[OracleLevel[Problem]]:
    """The oracle levels above lenient replay.  Raises UsageError naming the nearest."""
    from demi.minimizer.oracles import SearchedAround, Unexpected

    if name not in LEVELS:
        raise UsageError(
            f"no oracle {name!r}", where="--oracle", remedy=nearest(name, list(LEVELS))
        )
    every: tuple[OracleLevel[Problem], ...] = (Unexpected(), SearchedAround(search))
    return every[: LEVELS.index(name)]


def search(around: Around) -> tuple[Sequence[Taken] | None, int]:
    """Source-DPOR from the prefix on; the first violating run."""
    from demi.dpor.bounds import Bounds
    from demi.dpor.explore import explore
    from demi.minimizer.model import rejects

    try:
        result = explore(
            around.subject, around.program, algorithm="source", prefix=around.prefix,
            bounds=Bounds(steps=around.steps), max_executions=around.executions, seed=around.seed,
            verify=False,
        )  # fmt: skip
    except Exception as error:  # what cannot be searched has not been found to fail
        if not isinstance(error, DemiError) and not rejects(error):
            raise
        return None, 0
    runs = [run for _, run in result.violations]
    spent = result.executions + result.blocked + result.cut + len(runs)
    return (runs[0] if runs else None), spent


def shrink(
    session: CommandSession,
    subject: Subject,
    trace: Trace,
    path: Path,
    budget: Budget,
    *,
    repeats: int = 0,
    pipeline: str = "default",
    prove: int = 0,
    levels: Sequence[OracleLevel[Problem]] = (),
    workers: int = 1,
) -> tuple[Report, Path, Rate | None]:
    """Minimize `trace` within a budget and write the result; where it is, and how often it fails.

    What does not replay exactly, or is to be run `repeats` times a candidate, has such a rate.
    Each better trace is written as soon as it is known: a killed process leaves the best.
    """
    from demi.minimizer.driver import VERIFYING, minimize
    from demi.minimizer.oracles import REPEATS, minimize_repeated

    kept, rate = ResultFile(path), None
    with session.progress() as progress, deadline(budget.seconds) as limit:

        def tell(stage: str, size: int, done: int) -> None:
            if stage == VERIFYING:
                limit.lift()
            progress.tell(
                f"minimize {stage}  {count(len(trace))} -> {count(size)} events  "
                f"{count(done)} replays  {progress.elapsed:.0f} s"
            )

        if repeats or not subject.world.capabilities.exact:
            report, rate = minimize_repeated(
                subject, trace, repeats or REPEATS, budget=budget, progress=tell, keep=kept.better
            )
        else:
            report = minimize(
                subject, trace, budget=budget, progress=tell, pipeline=pipeline, prove=prove,
                keep=kept.better, levels=levels, workers=workers,
            )  # fmt: skip
    if limit.passed and report.interrupted:  # by the clock: a spent budget
        report = replace(report, interrupted=False, exhausted=True)
    path = kept.finish(report.trace, not (report.interrupted or report.exhausted))
    if path != kept.path:
        session.writer.note(kept.not_replaced())
    return report, path, rate


def rated(rate: Rate, what: str) -> Message:
    """How often, with the 95 % interval."""
    low, high = rate.interval
    data = {"hits": rate.hits, "tries": rate.tries, "low": round(low, 4), "high": round(high, 4)}
    return Message("rate", data, (Line("rate", f"{what} {rate.text} runs, 95 % interval"),))


def save_others(report: Report, path: Path) -> dict[str, Path]:
    """Write the runs of other violations beside the result; fingerprint -> file."""
    from demi.trace.codec import save

    written = {}
    for number, (fingerprint, trace) in enumerate(report.others.items(), 1):
        written[fingerprint] = beside(path, f"other{number}")
        save(trace, written[fingerprint])
    return written


def target_words(loaded: LoadedTarget, trace: Trace) -> list[str]:
    """`--target SPEC` for a command that reads a trace, when its header alone does not lead there."""
    return [] if loaded.spec == trace.header.target else ["--target", loaded.spec]


def write_test(session: CommandSession, loaded: LoadedTarget, trace: Trace, path: Path) -> None:
    """Write a pytest file for a minimized trace.  Raises UsageError, or TraceError for a full disk."""
    from demi.export.regression import regression_test

    if path.suffix != ".py":
        raise UsageError(
            f"a test is a Python file, not {path.name!r}",
            where="--emit-test",
            remedy=f"as in --emit-test test_{trace.header.target}.py",
        )
    write_file(path, regression_test(trace, _import_of(session, loaded, path.parent)))


def _import_of(session: CommandSession, loaded: LoadedTarget, folder: Path) -> Import:
    """How a file in `folder` imports a target that was found as `loaded` says."""
    from demi.export.regression import Import

    code = loaded.source
    place, _, attribute = code.rpartition(":") if ":" in code else (code, "", ATTRIBUTE)
    if is_installed(loaded.spec, session.configuration):
        return Import(place, attribute)
    configured = loaded.spec in session.configuration.paths
    base = Path(session.configuration.folder) if configured else Path.cwd()
    if place.endswith(".py"):
        file = base / place
        base, place = file.parent, file.stem
    return Import(place, attribute, os.path.relpath(base.resolve(), folder.resolve()) or ".")


def minimized_path(path: Path) -> Path:
    """`a.min.jsonl` for `a.jsonl`, `a.min2.jsonl` for that: never the file that was read."""
    match = re.fullmatch(r"(.*)\.min(\d*)", stem(path))
    if match is None:
        return beside(path, "min")
    return path.with_name(f"{match[1]}.min{int(match[2] or 1) + 1}.jsonl")
