"""Replay a trace's target in a helper process, to list enabled events and make alternative runs.

The process is forked before the screen starts, so neither its patches nor its output can affect the
terminal, and a slow replay never delays a key. A question is dropped when a newer one arrives.

Event ids are structural, so after a change the rest of a run can be followed by id: events that are
still enabled happen, the others count as absent, and the first violation ends the run.
"""

from __future__ import annotations

import os
import shutil
import signal
import tempfile
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from demi.core.errors import DemiError, DivergenceError, UsageError
from demi.core.redaction import known_secrets
from demi.scheduler.execute import Subject
from demi.scheduler.older_rules import has_older_rules, make_unfollowed_error
from demi.scheduler.replay import Divergence, Driver
from demi.trace.causality import Causality
from demi.trace.codec import load, save
from demi.trace.compare import Comparison
from demi.trace.model import Entry, Trace
from demi.trace.reader import TraceFile
from demi.trace.redaction import redact_entry

if TYPE_CHECKING:
    from multiprocessing.connection import Connection


@dataclass(frozen=True, slots=True)
class KnownBefore:
    """The enabled events and the invariants that a replay found just before a step.

    Attributes:
        enabled: The ids of the enabled events.
        invariants: The name and description of each checked invariant.
        problem: The reason why nothing is known, if so.
    """

    enabled: tuple[str, ...] = ()
    invariants: tuple[tuple[str, str], ...] = ()
    problem: str = ""


@dataclass(frozen=True, slots=True)
class OtherRun:
    """The result of asking for an alternative run: its trace, or the reason why there is none.

    Attributes:
        path: Its temporary trace file.
        step: The step at which it departs from the original.
        absent: The number of later events that could no longer happen.
        problem: The reason why there is no such run, if so.
    """

    path: str = ""
    step: int = 0
    absent: int = 0
    problem: str = ""


ASK_EVERY = 64  # steps of a replay between two looks at newer questions
STEPS_MAX = 200_000  # a replay of more takes longer than anybody looks at one step
REVERSED_MAX = 20_000  # steps of a trace whose causality is computed for a reversal


class ReplayAbandoned(Exception):
    """A replay was abandoned because a newer question arrived."""


class ReplayServer:
    """Answers the viewer's questions by replaying traces.

    Attributes:
        folder: Where the traces of alternative runs are written.
        newer: Returns whether another question has arrived.
    """

    def __init__(
        self, make: Callable[[Path], Subject], folder: str, newer: Callable[[], bool]
    ) -> None:
        """Use `make` to build the target of a trace file, and save alternative runs in `folder`. `newer`
        returns whether a newer question is waiting.
        """
        self._make = make
        self._folder = folder
        self._newer = newer
        self._subject: Subject | None = None
        self._source: TraceFile | None = None
        self._driver: Driver | None = None
        self._comparison: Comparison
        self._made = 0

    def _open(self, path: Path) -> tuple[Subject, TraceFile]:
        """Return the target's subject and the open trace file, creating them if necessary."""
        if self._subject is None:
            self._subject = self._make(path)
        if self._source is None or self._source.path != path:
            if self._source is not None:
                self._source.close()
            self._source = TraceFile(path)
            self._driver = None
        self._source.refresh()
        return self._subject, self._source

    def replay_until(
        self, path: Path, step: int, newer: Callable[[], bool]
    ) -> tuple[Subject, Driver]:
        """Replay a trace up to just before `step`, and return its subject and driver. Raises
        DivergenceError if the replay differs, and ReplayAbandoned once `newer()` is true.
        """
        subject, source = self._open(path)
        driver = self._driver
        if driver is None or len(driver.entries) >= step:
            driver = Driver(subject, source.header.seed)
            entries = (source.entry(index) for index in range(len(source)))
            self._comparison = Comparison(source.header, entries)
        comparison = self._comparison
        self._driver = None  # unless all goes well
        while len(driver.entries) < step - 1:
            position = len(driver.entries)
            want = source.entry(position)
            got = driver.repeat(want, comparison.current_id(want.id))
            if got is not None and (secrets := known_secrets()):
                want, got = redact_entry(secrets, want), redact_entry(secrets, got)
            difference = (
                ("the event", "enabled", "not") if got is None else comparison.entry(want, got)
            )
            if difference is not None:
                brief = Divergence(position, want.id, *difference).brief()
                if has_older_rules(source.header, subject.target, subject.world):
                    remedy = "demi replay records its failure anew, and names the file to open"
                    raise make_unfollowed_error(source.header, f"it differs at {brief}", remedy)
                raise DivergenceError(f"the replay differs at {brief}")
            if position % ASK_EVERY == 0 and newer():
                raise ReplayAbandoned
        self._driver = driver
        return subject, driver

    def inspect_step(self, path: Path, step: int) -> KnownBefore:
        """Return the events enabled before a step, and the invariants that are checked."""
        if step > STEPS_MAX:
            return KnownBefore(problem=f"not asked after step {STEPS_MAX}")
        subject, driver = self.replay_until(path, step, self._newer)
        return KnownBefore(
            driver.enabled,
            tuple((invariant.name, invariant.doc) for invariant in subject.invariants),
        )

    def what_if(self, path: Path, step: int, event: str, args: object) -> OtherRun:
        """Make the run in which `event` replaces a step, and follow the rest of the trace by id."""
        self._require_replay_of_older(path)
        _, driver = self.replay_until(path, step, lambda: False)
        self._driver = None
        driver.take(event, args)
        assert self._source is not None  # opened by `replay_until`
        rest = (self._source.entry(index) for index in range(step - 1, len(self._source)))
        return self._finish(driver, step, (entry for entry in rest if entry.id != event))

    def reverse(self, path: Path, first: str, second: str) -> OtherRun:
        """Make the run in which `second` happens before `first`, and follow the rest of the trace by id."""
        trace = load(path)
        order, step = reversed_order(trace, first, second)
        self._require_replay_of_older(path)
        subject, source = self._open(path)
        self._driver = None
        return self._finish(Driver(subject, source.header.seed), step, order)

    def _require_replay_of_older(self, path: Path) -> None:
        """An experiment skips absent events, so it would take the effect of other rules for its own."""
        subject, source = self._open(path)
        if has_older_rules(source.header, subject.target, subject.world):
            self.replay_until(path, len(source) + 1, lambda: False)

    def _finish(self, driver: Driver, step: int, rest: Iterable[Entry]) -> OtherRun:
        """Execute the remaining entries as far as possible, and save the resulting trace."""
        absent = 0
        for entry in rest:
            if driver.violation is not None:
                break
            absent += driver.repeat(entry) is None
        self._made += 1
        path = Path(self._folder) / f"branch-{self._made}.jsonl"
        save(self._name_like_recorded(driver.trace()), path)
        return OtherRun(str(path), step, absent)

    def _name_like_recorded(self, other: Trace) -> Trace:
        """Find out whether a wrong read is only stale, as the search has done for the recorded one."""
        from demi.engine.clusters.wrong_reads import name_like
        from demi.fuzzer.clusters.wrong_reads import is_named, without_name

        assert self._subject is not None and self._source is not None
        footer = self._source.footer
        recorded = footer.violation if footer else None
        if recorded is None or other.violation is None or not is_named(recorded):
            return other
        if without_name(recorded).fingerprint != other.violation.fingerprint:
            return other
        return name_like(self._subject, Trace(self._source.header, (), footer), other)


def reversed_order(trace: Trace, first: str, second: str) -> tuple[list[Entry], int]:
    """Return the entries with `second` and its causes moved before `first`, and the first changed step.

    Raises UsageError if `second` depends on `first`.
    """
    places = {entry.id: index for index, entry in enumerate(trace.entries)}
    if first not in places or second not in places or places[first] >= places[second]:
        raise UsageError(f"{first} does not come before {second} in the trace")
    if len(trace) > REVERSED_MAX:
        raise UsageError(
            "the trace is too long to reverse a race", remedy="shorten it with demi minimize"
        )
    a = places[first]
    b = places[second]
    causality = Causality(trace)
    between = range(a + 1, b)
    after = [index for index in between if causality.happens_before(a, index)]
    if trace.entries[b].cause in {trace.entries[index].id for index in (a, *after)}:
        raise UsageError(f"{second} is caused by {first}, so it cannot come first")
    before = [index for index in between if index not in set(after)]
    order = [*range(a), *before, b, a, *after, *range(b + 1, len(trace))]
    return [trace.entries[index] for index in order], a + len(before) + 1


def serve(
    theirs: Connection[Any, Any],
    ours: Connection[Any, Any],
    make: Callable[[Path], Subject],
    folder: str,
) -> None:
    """Answer the viewer's questions until it closes the pipe, discarding the target's output."""
    ours.close()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    nothing = os.open(os.devnull, os.O_RDWR)
    for stream in (0, 1, 2):
        os.dup2(nothing, stream)
    stage = ReplayServer(make, folder, theirs.poll)
    try:
        while True:
            theirs.send(answer(stage, theirs.recv()))
    except EOFError, OSError:
        return


def answer(stage: ReplayServer, question: tuple[Any, ...]) -> tuple[str, Any]:
    """Answer one question from the viewer, turning any error into an answer with a `problem`."""
    kind, path, *words = question
    telling = "at" if kind == "at" else "branch"
    try:
        if kind == "at":
            return telling, stage.inspect_step(Path(path), *words)
        asked = stage.what_if if kind == "what if" else stage.reverse
        return telling, asked(Path(path), *words)
    except ReplayAbandoned:
        return telling, None
    except DemiError as error:
        problem = str(error)
    except Exception as error:  # the target's own
        problem = f"the target raised {type(error).__name__}: {error}"
    return telling, KnownBefore(problem=problem) if telling == "at" else OtherRun(problem=problem)


ANSWERS_MAX = 4096  # kept; the oldest go first
GONE = "the target's process has ended"


class ReplaySource(Protocol):
    """A source of information that requires replaying a trace's target."""

    def known_before(self, path: Path, step: int) -> KnownBefore | None:
        """Return what is known before a step of a trace, or None while it is being computed."""

    def what_if(self, path: Path, step: int, event: str, args: object) -> None:
        """Request the run in which `event` replaces a step."""

    def reverse(self, path: Path, first: str, second: str) -> None:
        """Request the run in which `second` happens before `first`."""

    def poll(self) -> bool:
        """Return whether an answer has arrived since the last call."""

    def branch(self) -> OtherRun | None:
        """Return the requested alternative run once it has arrived, and only once; else None."""


class NoTarget:
    """A `ReplaySource` for when no target is available; every answer gives the reason `why`."""

    def __init__(self, why: str = "the target was not asked") -> None:
        self._problem = why
        self._asked = False

    def known_before(self, path: Path, step: int) -> KnownBefore | None:
        """Return an empty result that explains why the target cannot be replayed."""
        return KnownBefore(problem=f"names unknown: {self._problem}")

    def what_if(self, path: Path, step: int, event: str, args: object) -> None:
        """Note the request for an alternative run, which `branch` will answer with an error."""
        self._asked = True

    def reverse(self, path: Path, first: str, second: str) -> None:
        """Note the request for a reversed race, which `branch` will answer with an error."""
        self._asked = True

    def poll(self) -> bool:
        """Return whether an alternative run was requested, so that its error can be shown."""
        return self._asked

    def branch(self) -> OtherRun | None:
        """Return the reason why no alternative run can be made, once for each request."""
        asked = self._asked
        self._asked = False
        return OtherRun(problem=self._problem) if asked else None


class TargetProcess:
    """A `ReplaySource` that replays the target in a forked process.

    `make` builds the target there from a trace file. Raises OSError if the process or its temporary
    folder cannot be created.
    """

    def __init__(self, make: Callable[[Path], Subject]) -> None:
        """Fork the replay process, with a pipe and a temporary folder. It calls `make` to build the
        target of a trace file.
        """
        from multiprocessing import get_context

        context = get_context("fork")
        self._pipe: Connection[Any, Any]
        self._pipe, theirs = context.Pipe()
        self._folder = tempfile.mkdtemp(prefix="demi-view-")
        words = (theirs, self._pipe, make, self._folder)
        self._process = context.Process(target=serve, args=words, daemon=True)
        self._process.start()
        theirs.close()
        self._known: dict[tuple[str, int], KnownBefore] = {}
        self._waiting: tuple[str, int] | None = None
        self._wanted: tuple[str, int] | None = None
        self._branch: OtherRun | None = None
        self._ended = False

    def known_before(self, path: Path, step: int) -> KnownBefore | None:
        """Return the cached result for a step, or request it from the replay process and return None."""
        key = str(path), step
        found = self._known.get(key)
        if found is None and self._ended:
            return KnownBefore(problem=GONE)
        if found is None:
            self._wanted = key
            self._ask()
        return found

    def _ask(self) -> None:
        """Send the latest wanted question, unless one is still unanswered."""
        if self._wanted is not None and self._waiting is None:
            self._waiting = self._wanted
            self._wanted = None
            self._send(("at", *self._waiting))

    def _send(self, question: tuple[object, ...]) -> None:
        """Send a question to the process, noting if it has ended."""
        try:
            self._pipe.send(question)
        except OSError, ValueError:
            self._end()

    def what_if(self, path: Path, step: int, event: str, args: object) -> None:
        """Ask the replay process for the run in which `event` replaces a step."""
        self._send(("what if", str(path), step, event, args))

    def reverse(self, path: Path, first: str, second: str) -> None:
        """Ask the replay process for the run in which `second` happens before `first`."""
        self._send(("reverse", str(path), first, second))

    def poll(self) -> bool:
        """Read pending responses without blocking, and return whether any came or the process ended."""
        changed = False
        try:
            while not self._ended and self._pipe.poll():
                self._take(self._pipe.recv())
                changed = True
        except EOFError, OSError:
            self._end()
            changed = True
        return changed

    def _take(self, answer: tuple[str, Any]) -> None:
        """Store an answer from the process and send the next question."""
        kind, told = answer
        if kind == "branch":
            self._branch = told
            return
        if self._waiting is not None and told is not None:  # None: dropped for a newer question
            self._known[self._waiting] = told
            if len(self._known) > ANSWERS_MAX:
                del self._known[next(iter(self._known))]
        self._waiting = None
        self._ask()

    def _end(self) -> None:
        """Note that the process has ended."""
        if not self._ended:
            self._ended = True
            self._branch = OtherRun(problem=GONE)

    def branch(self) -> OtherRun | None:
        """Return the requested alternative run once it has arrived, and only once; else None."""
        found = self._branch
        self._branch = None
        return found

    def close(self) -> None:
        """Stop the replay process, and delete its temporary traces."""
        self._ended = True
        self._pipe.close()
        self._process.terminate()
        self._process.join()
        shutil.rmtree(self._folder, ignore_errors=True)
