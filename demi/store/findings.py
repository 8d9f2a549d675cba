"""Findings: one for each bug that hunts found, with how often and when it was seen.

A minimized run is a bug's shortest description, so two sightings are the same finding when
their minimized runs break the same invariant of the same program by inputs and faults of the same types, and
the types of messages of one are among those of the other: minimizing stops where no step leads on, so one bug
leaves a message more in this run than in that.  Who of the nodes took part, how often and how long it waited
does not matter.  The fingerprint alone is the same for most bugs of one protocol.  Two bugs may agree in all
of this, and nothing in their runs tells them from two local minima of one; only a repair does.

The grouping is a proposal: findings can be merged, and split again, since each keeps its own row and its own
minimized run.  Not here: minimizing.
"""

from __future__ import annotations

import hashlib
import re
import sqlite3
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import msgspec

from demi.core.atomic_write import remove
from demi.core.errors import StoreError, TraceError, UsageError
from demi.core.events import DELAY, INTERRUPT, TIME_PASSES, Kind
from demi.core.invariant import Severity
from demi.store.database import SEEDS_MAX, Purpose, Store
from demi.trace.codec import digest, load, save
from demi.trace.masking import masker_for
from demi.trace.model import Trace

_NUMBER = re.compile(r"\d+")
TRACES = "traces"  # in the folder of the database
GONE, STILL, UNCLEAR = "gone", "still there", "cannot be said"
STATES = ("open", "known", "gone")
_STATE = (
    "CASE WHEN known THEN 'known' WHEN 'gone' = (SELECT verdict FROM verdicts WHERE finding = findings.id"
    " ORDER BY verdicts.id DESC LIMIT 1) THEN 'gone' ELSE 'open' END"
)  # as `Finding.state`


class Sighting(NamedTuple):
    """at: seconds since 1970.  place: the commit.

    spec: how a command names the target; a path begins at the folder around the database.
    """

    at: int
    place: str
    spec: str


@dataclass(frozen=True, slots=True)
class Finding:
    """events: of its minimized run, which is in the file `trace`.  text: what that run broke, in words.

    known: somebody marked it so, with a link.  seen: how often; first, last: when.  verdict: what the last
    check on a checkout said, "" without one; reason, checked: why, and at which commit.
    members: findings that were merged into it.
    """

    id: int
    target: str
    fingerprint: str
    text: str
    events: int
    trace: Path
    known: bool
    link: str
    seen: int
    first: Sighting
    last: Sighting
    verdict: str = ""
    reason: str = ""
    checked: str = ""
    members: tuple[int, ...] = ()

    @property
    def state(self) -> str:
        """One of `STATES`."""
        return "known" if self.known else "gone" if self.verdict == GONE else "open"

    @property
    def severity(self) -> Severity:
        """The severity that the finding's trace records, or FAILURE if that cannot be read."""
        try:
            violation = load(self.trace).violation
        except TraceError:
            return Severity.FAILURE
        return violation.severity if violation else Severity.FAILURE


def event_classes(trace: Trace) -> str:
    """A digest of how many inputs and messages of each type there are, without the names of their nodes.

    Not of timers and passing time: how long a run waits varies.  A number in the name of a message is its
    content.  Of a run that cannot be minimized, since it ends its process, only the last event counts.
    """
    entries = trace.entries if trace.header.parent else trace.entries[-1:]
    names = [entry.name for entry in entries]
    told = [one for one in names if one.kind is not Kind.TIMER and one.label != TIME_PASSES]
    classes = sorted(f"{name.kind.name} {_NUMBER.sub('0', name.label)}" for name in told or names)
    return hashlib.blake2b("\n".join(classes).encode(), digest_size=8).hexdigest()


def event_types(trace: Trace) -> tuple[frozenset[str], frozenset[str]]:
    """The types of a run's inputs and faults, and of its messages, numbers left out.

    Not of what lets it wait, as in `event_classes`: a message also waits without a fault that delays it,
    and requests also overlap without an interruption.
    """
    inputs, messages = set(), set()
    for name in (entry.name for entry in trace.entries):
        if name.kind is Kind.DELIVER:
            messages.add(_NUMBER.sub("0", name.label))
        elif name.kind is not Kind.TIMER and name.label not in (TIME_PASSES, INTERRUPT):
            inputs.add(f"{name.kind.name} {name.label} of {len(name.nodes)}")
    return frozenset(inputs - {f"{Kind.INJECT.name} {DELAY} of 2"}), frozenset(messages)


def _alike(one: Trace, other: Trace) -> bool:
    """Do two minimized runs show one bug?"""
    if not one.header.parent or not other.header.parent:  # they could not be minimized
        return False
    (inputs, messages), (also, said) = event_types(one), event_types(other)
    return inputs == also and (messages <= said or said <= messages)


def _program(campaign: sqlite3.Row, choosing: Sequence[str]) -> str:
    """What ran, as text: the user's file, and the settings that choose a program."""
    path = str(campaign["spec"]).partition(":")[0]
    settings = msgspec.json.decode(str(campaign["config"]))
    chosen = [path if path.endswith(".py") else "", *(settings.get(name) for name in choosing)]
    return msgspec.json.encode(chosen).decode()


def _same(
    store: Store, change: sqlite3.Connection, minimized: Trace, key: tuple[str, str, str],
    program: str, choosing: Sequence[str],
) -> sqlite3.Row | None:  # fmt: skip
    """The finding that a minimized run shows: one with its key, or else one that is alike.

    Earlier releases told classes in another way, so those of a run that is there are told anew; before that,
    there was no program in the key, and the first hunt of a finding tells which it was.
    """
    query = "SELECT id, same_as, classes, trace FROM findings WHERE target = ? AND fingerprint = ?"
    alike: sqlite3.Row | None = None
    for row in change.execute(query, key[:2]).fetchall():
        classes, _, ran = str(row["classes"]).partition(" ")
        file = _file(store, row["trace"])
        if ran != program and (ran or _first_program(change, row["id"], choosing) != program):
            continue
        known = None if classes == key[2] or not file.is_file() else load(file)
        if classes == key[2] or (known is not None and event_classes(known) == key[2]):
            found: sqlite3.Row = row
            return found
        if alike is None and known is not None and _alike(known, minimized):
            alike = row
    return alike


def _first_program(change: sqlite3.Connection, number: int, choosing: Sequence[str]) -> str | None:
    first = change.execute(
        "SELECT spec, config FROM sightings JOIN campaigns ON campaigns.id = campaign"
        " WHERE finding = ? ORDER BY sightings.id LIMIT 1",
        (number,),
    ).fetchone()
    return None if first is None else _program(first, choosing)


def record(
    store: Store, minimized: Trace, campaign: int, seed: int | None, at: int,
    choosing: Sequence[str] = (),
) -> tuple[Finding, Finding | None]:  # fmt: skip
    """Add a sighting; (the finding now, the same before, None for a new one).

    seed: what a hunt repeats the run with, None where none does.  at: seconds since 1970.
    choosing: the settings that choose which program runs.
    """
    violation = minimized.violation
    assert violation is not None  # it is the result of a minimization
    key = minimized.header.target, violation.fingerprint, event_classes(minimized)
    name = digest(minimized)
    (ran,) = store.rows("SELECT spec, config FROM campaigns WHERE id = ?", campaign)
    program = _program(ran, choosing)
    with store.change() as change:
        row = _same(store, change, minimized, key, program, choosing)
        text = masker_for(minimized.header, minimized.entries).text(violation.detail.text)
        text = text.encode("utf-8", "replace").decode()
        if row is None:
            save(minimized, _file(store, name))
            own = change.execute(
                "INSERT INTO findings (target, fingerprint, classes, trace, text, events)"
                " VALUES (?, ?, ?, ?, ?, ?)",
                (*key[:2], f"{key[2]} {program}", name, text, len(minimized)),
            ).lastrowid
            before = None
        else:
            own = row["id"]
            before = finding(store, row["same_as"] or own)
            # The stored trace is replaced if it is outdated or understates the finding.
            is_worse = violation.severity.fails() and not before.severity.fails()
            if before.verdict == GONE or is_worse or not before.trace.is_file():
                save(minimized, _file(store, name))
                change.execute(
                    "UPDATE findings SET trace = ?, text = ?, events = ? WHERE id = ?",
                    (name, text, len(minimized), before.id),
                )
                _delete_unused(change, before.trace)
        change.execute(
            "INSERT INTO sightings (finding, campaign, seed, at) VALUES (?, ?, ?, ?)",
            (own, campaign, seed, at),
        )
        if before is not None and before.verdict == GONE:
            _judge(change, before.id, STILL, "it was found again", before.checked, at)
        assert own is not None  # SQLite gives each row a number
        return finding(store, before.id if before else own), before


def recorded(store: Store, campaign: int, seed: int) -> tuple[Finding, Finding | None] | None:
    """What `record` gave for a run of a hunt that was killed afterwards; None if it had not come to that."""
    rows = store.rows(
        "SELECT COALESCE(same_as, findings.id) AS whole, sightings.id,"
        " (SELECT MIN(id) FROM sightings AS all_of_it WHERE all_of_it.finding = findings.id) AS first"
        " FROM sightings JOIN findings ON findings.id = finding WHERE campaign = ? AND seed = ?",
        campaign, seed,
    )  # fmt: skip
    for row in rows:
        one = finding(store, int(row["whole"]))
        return one, None if row["id"] == row["first"] else one
    return None


@dataclass(frozen=True, slots=True)
class FindingFilter:
    """Which findings.  state: of `STATES`.  words: in the target, the fingerprint or the text.  "": any."""

    target: str = ""
    state: str = ""
    words: str = ""

    @property
    def condition(self) -> tuple[str, tuple[str, ...]]:
        """As SQL, and its values."""
        texts = "lower(target || ' ' || fingerprint || ' ' || text)"
        return (
            f"same_as IS NULL AND ? IN ('', target) AND ? IN ('', {_STATE}) AND instr({texts}, ?)",
            (self.target, self.state, self.words.lower()),
        )


def findings(store: Store, target: str = "") -> list[Finding]:
    """All findings, or those of a target, in the order in which they were found."""
    return selected(store, FindingFilter(target))[::-1]


def selected(store: Store, wanted: FindingFilter, most: int = -1, skip: int = 0) -> list[Finding]:
    """Findings, the newest first.  most: how many, -1 for all.  skip: newer ones that are left out."""
    condition, values = wanted.condition
    rows = store.rows(
        f"SELECT * FROM findings WHERE {condition} ORDER BY id DESC LIMIT ? OFFSET ?",
        *values, most, skip,
    )  # fmt: skip
    members = _members(store.rows("SELECT id, same_as FROM findings WHERE same_as IS NOT NULL"))
    return [_finding(store, row, members) for row in rows]


def counts(store: Store, wanted: FindingFilter) -> dict[str, int]:
    """state -> how many findings, whatever state is wanted."""
    condition, values = replace(wanted, state="").condition
    rows = store.rows(
        f"SELECT {_STATE} AS state, COUNT(*) FROM findings WHERE {condition} GROUP BY state",
        *values,
    )
    return dict.fromkeys(STATES, 0) | {str(state): int(number) for state, number in rows}


def targets(store: Store) -> list[str]:
    """The names of all targets with findings."""
    return [str(row[0]) for row in store.rows("SELECT DISTINCT target FROM findings ORDER BY 1")]


def _members(rows: Sequence[sqlite3.Row]) -> Mapping[int, tuple[int, ...]]:
    """finding -> those that were merged into it."""
    found: dict[int, tuple[int, ...]] = {}
    for row in rows:
        if row["same_as"] is not None:
            found[row["same_as"]] = (*found.get(row["same_as"], ()), int(row["id"]))
    return found


def finding(store: Store, number: int) -> Finding:
    """One finding.  Raises UsageError for a number that none has."""
    rows = store.rows("SELECT * FROM findings WHERE ? IN (id, same_as)", number)
    for row in rows:
        if row["id"] == number and row["same_as"] is not None:
            raise UsageError(
                f"finding {number} was merged into {row['same_as']}",
                remedy=f"demi findings show {row['same_as']}, or demi findings split {number}",
            )
        if row["id"] == number:
            return _finding(store, row, _members(rows))
    raise UsageError(f"there is no finding {number}", remedy="demi findings lists all")


def latest_finding(store: Store) -> Finding:
    """Return the finding that was seen last. Raise UsageError if there is none.

    Of one search's findings this is the first failure, since the most severe are stored first.
    """
    rows = store.rows(
        "SELECT COALESCE(same_as, findings.id) FROM sightings JOIN findings ON findings.id = finding"
        " WHERE campaign = (SELECT campaign FROM sightings ORDER BY id DESC LIMIT 1)"
        " ORDER BY sightings.id"
    )
    if not rows:
        raise UsageError(
            "there are no findings", remedy="run demi fuzz TARGET, or name a trace file"
        )
    seen = [finding(store, number) for number in dict.fromkeys(int(row[0]) for row in rows)]
    return next((found for found in seen if found.severity.fails()), seen[0])


def _finding(store: Store, row: sqlite3.Row, merged: Mapping[int, tuple[int, ...]]) -> Finding:
    members = merged.get(row["id"], ())
    of_it = f"FROM sightings WHERE finding IN ({', '.join(map(str, (int(row['id']), *members)))})"
    ends = store.rows(
        "SELECT sightings.at, place, spec FROM sightings JOIN campaigns ON campaigns.id = campaign"
        f" WHERE sightings.id IN ((SELECT MIN(id) {of_it}), (SELECT MAX(id) {of_it}))"
        " ORDER BY sightings.id"
    )
    first, *_, last = [Sighting(*one) for one in (*ends, *ends)] or [Sighting(0, "", "")] * 2
    checks = store.rows(
        "SELECT verdict, reason, place FROM verdicts WHERE finding = ? ORDER BY id DESC LIMIT 1",
        row["id"],
    )
    verdict, reason, checked = map(str, checks[0]) if checks else ("", "", "")
    return Finding(
        int(row["id"]), str(row["target"]), str(row["fingerprint"]), str(row["text"]),
        int(row["events"]), _file(store, str(row["trace"])), bool(row["known"]), str(row["link"]),
        int(store.rows(f"SELECT COUNT(*) {of_it}")[0][0]), first, last, verdict, reason, checked, members,
    )  # fmt: skip


def _file(store: Store, name: str) -> Path:
    """Where the minimized run of a finding is.  The name comes from the database, so it may be no path."""
    if not re.fullmatch(r"[0-9a-f]{1,64}", name):
        raise StoreError(
            "the database names no trace", where=str(store.folder), remedy="move it away"
        )
    return store.folder / TRACES / f"{name}.jsonl"


def failing_runs(store: Store, purpose: Purpose) -> list[Path]:
    """The minimized runs of a target and configuration, the last seen first, without known findings."""
    rows = store.rows(
        "SELECT whole.trace, MAX(sightings.id) AS latest FROM sightings"
        " JOIN campaigns ON campaigns.id = campaign JOIN findings AS own ON own.id = finding"
        " JOIN findings AS whole ON whole.id = COALESCE(own.same_as, own.id)"
        " WHERE campaigns.target = ? AND config = ? AND NOT whole.known"
        " GROUP BY whole.id ORDER BY latest DESC LIMIT ?",
        *purpose.key[1:3], SEEDS_MAX,
    )  # fmt: skip
    return [_file(store, str(row["trace"])) for row in rows]


class Sightings(NamedTuple):
    """One sighting.  command: `fuzz` or `explore`.  seed: None where none repeats the run."""

    at: int
    place: str
    command: str
    seed: int | None


def sightings(store: Store, one: Finding, most: int) -> list[Sightings]:
    """Where a finding was seen, the last first."""
    own = ", ".join(map(str, (one.id, *one.members)))
    rows = store.rows(
        "SELECT sightings.at, place, command, sightings.seed FROM sightings"
        f" JOIN campaigns ON campaigns.id = campaign WHERE finding IN ({own})"
        " ORDER BY sightings.id DESC LIMIT ?",
        most,
    )
    return [Sightings(*row) for row in rows]


class FindingNote(NamedTuple):
    """What somebody wrote about a finding, and when."""

    at: int
    text: str


def notes(store: Store, number: int) -> list[FindingNote]:
    """The notes of a finding, the first first."""
    rows = store.rows("SELECT at, text FROM notes WHERE finding = ? ORDER BY id", number)
    return [FindingNote(*row) for row in rows]


def add_note(store: Store, number: int, text: str, at: int) -> None:
    """Remember what somebody says of a finding."""
    finding(store, number)
    with store.change() as change:
        change.execute("INSERT INTO notes (finding, text, at) VALUES (?, ?, ?)", (number, text, at))


def mark(store: Store, number: int, known: bool, link: str) -> Finding:
    """Somebody knows of it, and where more is said of it; or it is to be looked at again."""
    finding(store, number)
    with store.change() as change:
        change.execute(
            "UPDATE findings SET known = ?, link = ? WHERE id = ?", (known, link, number)
        )
    return finding(store, number)


def merge(store: Store, number: int, others: Sequence[int]) -> Finding:
    """The others are the same bug as `number`."""
    targets = {finding(store, one).target for one in (number, *others)}
    if len(targets) > 1:
        raise UsageError(f"findings of {' and '.join(sorted(targets))} cannot be one")
    if number in others or not others:
        raise UsageError("merging needs two findings", remedy="demi findings merge 1 2")
    with store.change() as change:
        for other in others:
            change.execute(
                "UPDATE findings SET same_as = ? WHERE ? IN (id, same_as)", (number, other)
            )
    return finding(store, number)


def split(store: Store, number: int) -> list[Finding]:
    """Undo merges: of one that was merged into another, or of all that were merged into this one."""
    rows = store.rows("SELECT id, same_as FROM findings WHERE ? IN (id, same_as)", number)
    own = [row for row in rows if row["id"] == number and row["same_as"] is not None]
    apart = [int(row["id"]) for row in own or rows if row["same_as"] is not None]
    if not apart:
        finding(store, number)
        raise UsageError(f"nothing was merged into finding {number}", remedy="demi findings")
    with store.change() as change:
        for one in apart:
            change.execute("UPDATE findings SET same_as = NULL WHERE id = ?", (one,))
    return [finding(store, one) for one in sorted({number, *apart})]


def forget(store: Store, number: int) -> Finding:
    """Delete a finding, its minimized runs and what was merged into it.  The next sighting is new."""
    gone = finding(store, number)
    traces = store.rows("SELECT trace FROM findings WHERE ? IN (id, same_as)", number)
    with store.change() as change:
        change.execute("DELETE FROM findings WHERE ? IN (id, same_as)", (number,))
        for row in traces:
            _delete_unused(change, _file(store, str(row["trace"])))
    return gone


def _delete_unused(change: sqlite3.Connection, trace: Path) -> None:
    """Delete a minimized run, unless it is that of another finding, too."""
    name = (trace.name.partition(".")[0],)
    if change.execute("SELECT 1 FROM findings WHERE trace = ?", name).fetchone() is None:
        remove(trace)


def judge(store: Store, number: int, verdict: str, reason: str, place: str, at: int) -> None:
    """Remember what a check of a finding on a checkout said: GONE, STILL or UNCLEAR."""
    with store.change() as change:
        _judge(change, number, verdict, reason, place, at)


def _judge(
    change: sqlite3.Connection, number: int, verdict: str, reason: str, place: str, at: int
) -> None:
    change.execute(
        "INSERT INTO verdicts (finding, verdict, reason, place, at) VALUES (?, ?, ?, ?, ?)",
        (number, verdict, reason, place, at),
    )
