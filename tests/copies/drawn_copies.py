"""Draw a small store that loses a value, show its run to the watcher, and check all that is said of it.

The store is a model that writes real files, and knows which values each of them holds. One turn takes one
second, so each time in a sentence names a turn. `python tests/copies/drawn_copies.py 500` prints the counts.
"""

import base64
import mmap
import os
import random
import re
import sys
import tempfile
import zlib
from collections import Counter
from contextlib import contextmanager, nullcontext
from pathlib import Path
from types import SimpleNamespace

from demi.core.clusters.client_lines import format_ranges
from demi.core.clusters.evidence import MISSING, WRONG_RESULT, CitedCall, Evidence
from demi.core.events import Kind
from demi.core.world import Step
from demi.faults import kinds
from demi.history.clusters import copy_rows
from demi.interpose.processes.copies.watcher import CopyWatcher
from demi.machine.durability import PowerLoss
from demi.machine.synced import SyncedFiles
from demi.scheduler.clusters.observed_run import describe_copies

MAPPED_BYTES = 8192


def as_text(values):
    return b"".join(b"k%d %d\n" % (value % 3, value) for value in values)


def encrypt(values):
    return random.Random(sum(values)).randbytes(len(as_text(values)))


ENCODINGS = {
    "text": as_text,
    "little": lambda values: b"".join(b"\1" + value.to_bytes(8, "little") for value in values),
    "big": lambda values: b"".join(b"\xce" + value.to_bytes(4, "big") for value in values),
    "base64": lambda values: base64.b64encode(b"x" * (sum(values) % 3) + as_text(values)) + b"\n",
    "compressed": lambda values: zlib.compress(as_text(values), wbits=-15),
    "encrypted": encrypt,
    "armoured": lambda values: base64.b64encode(encrypt(values)) + b"\n",
    "ranges": lambda values: format_ranges(sorted(values)).encode() + b"\n",
}
WEIGHTS = 4, 2, 2, 2, 2, 2, 1, 1
MISTAKES = (
    *("no sync", "no write", "unsynced snapshot", "incomplete snapshot", "dropped at restart"),
    *("early ack", "local read", "truncation"),
)


class Server:
    """Its `files` and `synced` have the values in each file, whatever their encoding."""

    def __init__(self, name, folder):
        self.name, self.folder = name, folder
        folder.mkdir()
        self.up, self.saves_syncs, self.on_call, self.written_folders = True, True, None, ()
        self.synced = SyncedFiles(str(folder))
        self.memory, self.files, self.durable = [], {}, {}
        self.end, self.main = 0, object()


class DrawnRun:
    """A run of a drawn store. It is also the world and the code watcher that `CopyWatcher` needs."""

    def __init__(self, seed, folder):
        draw = self.draw = random.Random(seed)
        self.mistake = draw.choice(MISTAKES)
        names = [*ENCODINGS]
        self.log_form, self.snapshot_form, self.wire_form = draw.choices(names, WEIGHTS, k=3)
        self.way = draw.choice(["append", "append", "split", "mapped"])
        self.has_plain_diary = draw.random() < 0.15
        is_replicated = self.mistake in MISTAKES[-3:] or draw.random() < 0.5
        self.nodes = [
            Server(f"n{n + 1}", folder / f"n{n + 1}") for n in range(1 + 2 * is_replicated)
        ]
        self.client = SimpleNamespace(name="client")
        self.kernel = SimpleNamespace(
            hosts=[*self.nodes, self.client], clock=SimpleNamespace(now=0)
        )
        self.values = [700_001 + n for n in range(draw.randint(1, 9))]
        self.value = draw.choice(self.values)
        self.reader = draw.choice(self.nodes[1:] if self.mistake in MISTAKES[-3:] else self.nodes)
        self.watcher = CopyWatcher(
            self, self, [self.value], CitedCall(f"{self.reader.name}+", 1, "read")
        )
        self.packets, self.fault = {}, None
        self.states = [{}]
        """After each turn: for each server, the files that hold the value, and those that do durably."""
        self.facts = set()
        """The turn, the server, and what it did with the value."""

    def packet(self, event):
        return SimpleNamespace(data=self.packets[event])

    def external(self, event):
        return self.fault

    def replant(self, node, with_routine):
        return 0

    def stop_at_calls(self, node): ...

    @contextmanager
    def turn(self, host, event=None, kind=Kind.TIMER):
        event = event or (kind, self.kernel.hosts.index(host), 0, len(self.states))
        self.current = Step(event)
        self.current.sent = []
        self.kernel.clock.now = len(self.states) * 10**9
        self.watcher.step += 1
        self.watcher.begin_turn(event)
        yield
        self.watcher.end_turn(self.current)
        self.states.append(
            {one.name: (self.holding(one.files), self.holding(one.durable)) for one in self.nodes}
        )

    def holding(self, files):
        return {name for name, values in files.items() if self.value in values}

    def note(self, host, what):
        self.facts.add((len(self.states), host.name, what))

    def send(self, source, target, data):
        hosts = self.kernel.hosts
        event = Kind.DELIVER, hosts.index(target), hosts.index(source), len(self.packets)
        self.packets[event] = data
        self.current.sent.append(event)
        return event

    def deliver(self, source, target, data, values=()):
        cut = self.draw.randrange(len(data)) if self.way == "split" else 0
        with self.turn(source):
            events = [self.send(source, target, part) for part in (data[:cut], data[cut:]) if part]
        for event in events:
            with self.turn(target, event):
                self.note(target, f"hears {source.name}")
                if self.value in values:
                    self.note(target, f"gets {source.name}")

    def respond(self, server, line, what):
        with self.turn(server):
            self.note(server, what)
            event = self.send(server, self.client, b"ok")
        with self.turn(self.client, event):
            self.current.log = (line,)

    def begin_call(self, line):
        with self.turn(self.client):
            self.current.log = (f"{line} begins: 0",)

    # ---- files

    def sync(self, server, name):
        server.synced.sync((server.folder / name).stat().st_ino)
        server.durable[name] = [*server.files[name]]

    def replace(self, server, name, data, values=()):
        (server.folder / name).write_bytes(data)
        server.files[name] = [*values]

    def put(self, server, data):
        path = server.folder / "log"
        path.touch()
        if self.way == "mapped":
            os.truncate(path, MAPPED_BYTES)
            with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
                memory[server.end : server.end + len(data)] = data
            os.utime(path, (1, 1))  # On tmpfs, a write through a mapping leaves the time alone.
        else:
            with path.open("ab") as file:
                file.write(data)
        server.end += len(data)

    def store(self, server, value):
        server.memory.append(value)
        is_careless = value >= self.value or self.is_always_careless
        if self.has_plain_diary:
            with self.turn(server):
                logged = [*server.files.get("diary", ()), value]
                self.replace(server, "diary", as_text(logged), logged)
        if self.mistake == "no write" and is_careless:
            return
        data = ENCODINGS[self.log_form]([value])
        cut = self.draw.randrange(len(data)) if self.way == "split" else 0
        # A record counts as written from its first part on, and as missing until its last.
        for part in filter(None, (data[:cut], data[cut:])):
            with self.turn(server):
                self.put(server, part)
                server.files["log"] = [*server.files.get("log", ()), value]
        if not (self.mistake == "no sync" and is_careless):
            with self.turn(server):
                self.sync(server, "log")

    def rewrite_log(self, server, values):
        self.replace(server, "log", b"", values)
        server.end = 0
        for value in values:
            self.put(server, ENCODINGS[self.log_form]([value]))
        self.sync(server, "log")

    def compact(self, server):
        is_incomplete = self.mistake == "incomplete snapshot"
        kept = [one for one in server.memory if not (is_incomplete and one == self.value)]
        steps = [
            lambda: self.replace(server, "snapshot", ENCODINGS[self.snapshot_form](kept), kept)
        ]
        if self.mistake != "unsynced snapshot":
            steps.append(lambda: self.sync(server, "snapshot"))
        steps.append(lambda: self.rewrite_log(server, []))
        is_one_turn = self.draw.random() < 0.5
        with self.turn(server) if is_one_turn else nullcontext():
            for step in steps:
                with nullcontext() if is_one_turn else self.turn(server):
                    step()

    def vote(self, server):
        term = len(self.states)
        data = self.draw.choice(
            [b"%d n1\n" % term, term.to_bytes(8, "big"), self.draw.randbytes(12)]
        )
        with self.turn(server):
            self.replace(server, "vote", data)
            self.sync(server, "vote")

    def restart(self, server, kind):
        self.fault = kind.at(server.name)
        is_at_point = not kind.loses_power and self.draw.random() < 0.5
        with self.turn(server, kind=Kind.TIMER if is_at_point else self.fault.kind):
            server.up, server.main = is_at_point, None
            self.note(server, "stops")
            if kind.loses_power:
                self.note(server, "a power loss")
                server.synced.lose_power(PowerLoss())
                server.synced = SyncedFiles(str(server.folder))
                server.files = {name: [*values] for name, values in server.durable.items()}
        with self.turn(server, kind=Kind.TIMER if is_at_point else Kind.RESTART):
            server.up, server.main = True, object()
            self.note(server, "restarts")
            server.memory = [*server.files.get("snapshot", ()), *server.files.get("log", ())]
            if self.mistake == "dropped at restart":
                keeps_others = self.draw.random() < 0.5
                server.memory = [one for one in server.memory if keeps_others and one != self.value]

    # ---- the run

    def write(self, value):
        leader, *followers = self.nodes
        self.begin_call(f"n1 add({value})")
        self.deliver(self.client, leader, as_text([value]), [value])
        self.store(leader, value)
        if value >= self.value and self.mistake == "early ack":
            followers = []
        elif value >= self.value and self.mistake == "local read":
            followers.remove(self.reader)
        for follower in followers:
            self.deliver(leader, follower, ENCODINGS[self.wire_form]([value]), [value])
            self.store(follower, value)
            self.deliver(follower, leader, b"ok")
        self.respond(leader, f"n1 add({value}) ok", "acknowledges" if value == self.value else "")

    def execute(self):
        draw = self.draw
        self.is_always_careless = draw.random() < 0.5
        may_compact = self.mistake not in ("no sync", "no write", "truncation")
        for value in self.values:
            self.write(value)
            for server in self.nodes:
                if draw.random() < 0.1:
                    self.vote(server)
                is_due = value == self.values[-1] and "snapshot" in self.mistake
                if may_compact and (is_due or draw.random() < 0.2):
                    self.compact(server)
        reader = self.reader
        if self.mistake == "truncation":
            reader.memory = [one for one in reader.memory if one < self.value]
            with self.turn(self.nodes[0]):
                event = self.send(self.nodes[0], reader, b"cut")
            with self.turn(reader, event):
                self.note(reader, "hears n1")
                self.rewrite_log(reader, reader.memory)
        elif self.mistake not in ("early ack", "local read"):
            needs_power_loss = self.mistake in ("no sync", "unsynced snapshot")
            kind = kinds.POWER_LOSS if needs_power_loss or draw.random() < 0.3 else kinds.CRASH
            for server in self.nodes:
                self.restart(server, kind)
        assert self.value not in reader.memory
        self.begin_call(f"{reader.name}+ read()")
        self.note(reader, "is asked")
        if self.nodes[1:] and reader is not self.nodes[0] and draw.random() < 0.3:
            self.deliver(self.nodes[0], reader, b"beat")
        self.respond(
            reader, f'{reader.name}+ read() ok: "{format_ranges(reader.memory)}"', "answers"
        )
        (log,) = self.watcher.logs
        symptom = WRONG_RESULT if self.mistake == "local read" else MISSING
        return describe_copies(self.watcher, log, Evidence(symptom), ())

    # ---- the truth

    def did(self, turn, node, what):
        return (int(turn), node, what) in self.facts

    def holds(self, turn, node):
        return self.states[int(turn)][node][0]

    def has_synced_by(self, turn, node):
        return any(state[node][1] for state in self.states[1 : int(turn) + 1])

    def has_written_by(self, turn, node):
        return any(state[node][0] for state in self.states[1 : int(turn) + 1])

    def has_lost(self, turn, node, file):
        lost = self.holds(int(turn) - 1, node) - self.holds(turn, node)
        return {*re.split(", | and ", file)} <= lost

    def find_turn(self, what):
        return max(turn for turn, _, other in self.facts if other == what)

    def has_heard(self, node, after):
        heard = (
            turn for turn, who, what in self.facts if who == node and what.startswith("hears n")
        )
        return any(turn > after for turn in heard)

    def is_true_change(self, node, change):
        turn = change.step
        written, synced = self.states[turn][node]
        checks = {
            copy_rows.GETS: self.did(turn, node, f"gets {change.other}"),
            copy_rows.WRITES: change.other in written,
            copy_rows.SYNCS: bool(synced),
            copy_rows.UNSYNCS: change.other in written and not synced,
            copy_rows.LOSES: self.has_lost(turn, node, change.other),
            copy_rows.LOSES_SIGHT: True,
        }
        is_done = self.did(turn, node, change.what.split()[0])
        return change.seconds == turn and checks.get(change.what, is_done)

    def list_claims(self):
        """Return the truth of each clause of a sentence, as a function of the groups of its pattern."""
        at = r"at (\d+)\.0 s"
        stop = "a crash|a power loss|the end of its process"
        names = [one.name for one in self.nodes]
        reader = self.reader.name
        begun = self.find_turn("gets client") - 2

        def name_all(who):
            return names if who == "any server" else re.findall(r"n\d", who)

        def is_gone(turn, node):
            """Blaming a call or a fault is wrong if the server has the value in another real store."""
            return not self.holds(turn, node) - {"diary"}

        return {
            rf"(n\d) acknowledged it {at}, before (.*) had synced it": lambda node, turn, who: (
                self.did(turn, node, "acknowledges")
                and not any(self.has_synced_by(turn, one) for one in name_all(who))
            ),
            rf"(n\d) acknowledged it {at}, before (.*) had been seen to get it.*": lambda node, turn, who: (
                self.did(turn, node, "acknowledges") and self.mistake in ("early ack", "local read")
            ),
            rf"(n\d) acknowledged it {at}, without hearing from any server since the write began": (
                lambda node, turn: (
                    self.did(turn, node, "acknowledges") and not self.has_heard(node, begun)
                )
            ),
            rf"({stop}) {at} took the copy of (n\d)(, which it had not written)?": (
                lambda fault, turn, node, unwritten: (
                    self.did(turn, node, "stops")
                    and self.did(turn, node, "a power loss") == (fault == "a power loss")
                    and not self.holds(turn, node)
                    and not (unwritten and self.has_written_by(turn, node))
                )
            ),
            rf"a power loss {at} took the copy of (n\d) in (.+), which was not synced": (
                lambda turn, node, file: self.has_lost(turn, node, file) and is_gone(turn, node)
            ),
            rf"(n\d|it) destroyed its copy in (.+) {at}(?:, on a message from (n\d))?": (
                lambda node, file, turn, peer: (
                    self.has_lost(turn, reader, file)
                    and is_gone(turn, reader)
                    and (not peer or self.did(turn, reader, f"hears {peer}"))
                )
            ),
            rf"(n\d) had it in (.*) at its restart {at}, and did not serve it": lambda node, files, turn: (
                self.did(turn, node, "restarts")
                and {*re.split(", | and ", files)} <= self.holds(turn, node)
            ),
            r"(n\d) had it in (\w+), and went on without it": lambda node, file: (
                file in self.holds(-1, node)
            ),
            rf"(n\d) had it before its restart {at}, and has not served it since": lambda node, turn: (
                self.did(turn, node, "restarts")
            ),
            rf"(n\d) got it from (\w+) {at}, and did not write it.*": lambda node, peer, turn: (
                self.did(turn, node, f"gets {peer}")
                and not self.has_written_by(len(self.states), node)
            ),
            rf"(n\d) answered {at} without hearing from any server since the (write|request)": (
                lambda node, turn, since: (
                    self.did(turn, node, "answers")
                    and not self.has_heard(
                        node, begun if since == "write" else self.find_turn("is asked")
                    )
                )
            ),
            rf"(n\d) had not been seen to get it from a server, and answered .* from (n\d) {at}.*": (
                lambda node, peer, turn: (
                    self.did(turn, node, f"hears {peer}")
                    and not any(who == node and "gets n" in what for _, who, what in self.facts)
                )
            ),
        }

    def list_falsehoods(self, copies):
        rows = ((node, change) for node, changes in copies.rows.items() for change in changes)
        false = [
            f"{node}: {change}" for node, change in rows if not self.is_true_change(node, change)
        ]
        claims = self.list_claims()
        for clause in filter(None, copies.sentence.split("; ")):
            matches = ((re.fullmatch(pattern, clause), check) for pattern, check in claims.items())
            if not any(match and check(*match.groups()) for match, check in matches):
                false.append(clause)
        return false


def try_store(seed):
    """Return a drawn run, what is said about it, and what of that is false."""
    with tempfile.TemporaryDirectory() as folder:
        run = DrawnRun(seed, Path(folder))
        copies = run.execute()
    return run, copies, run.list_falsehoods(copies)


if __name__ == "__main__":
    counts = Counter()
    first = int(sys.argv[2]) if sys.argv[2:] else 0
    for seed in range(first, first + int(sys.argv[1])):
        run, copies, false = try_store(seed)
        counts.update([copies.rule or "silent", *["false"] * bool(false)])
        counts["entries in rows"] += sum(map(len, copies.rows.values()))
        if false:
            forms = run.log_form, run.snapshot_form, run.wire_form, run.way, run.has_plain_diary
            print(seed, run.mistake, *forms, false[:2])
    print(dict(counts))
