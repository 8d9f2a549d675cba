"""A store of lists with snapshots, replicated by Raft. Words in the file `switches` change it.

    python3 store.py switches OWN_ADDRESS ADDRESS...

With `primary`, the first server leads for good and waits for no backup, and every server answers reads.
"""

import json
import os
import random
import select
import signal
import socket
import sys
import time
from contextlib import nullcontext, suppress
from itertools import takewhile

WORDS = dict(word.partition("=")[::2] for word in open(sys.argv[1]).read().split())  # noqa: SIM115
ME, *ALL = sys.argv[2:]
PEERS = [one for one in ALL if one != ME]
EVERY = int(WORDS.get("every", 40))
IS_FIXED = "primary" in WORDS
QUORUM = 1 if IS_FIXED else len(ALL) // 2 + 1
BATCH = 1 if "slow_catch_up" in WORDS else 100


def save(name, text, *, syncs=True, in_place=False):
    with open(name if in_place else f"{name}.new", "w") as file:
        file.write(text)
        file.flush()
        if syncs:
            os.fsync(file.fileno())
    if not in_place:
        os.rename(f"{name}.new", name)
    folder = os.open(".", os.O_RDONLY)
    os.fsync(folder)
    os.close(folder)


def ignoring_errors(mistake):
    """Without its mistake, the server stops on an error."""
    return suppress(OSError) if mistake in WORDS else nullcontext()


def load(name, default):
    if not os.path.exists(name):
        return default
    with open(name) as file:
        return json.load(file)


def merge_draft(snapshot):
    with suppress(ValueError):
        data = json.loads(load("snapshot.new", snapshot)[2]) | json.loads(snapshot[2])
        return [*snapshot[:2], json.dumps(data)]
    return snapshot


def perform(data, verb, key, value):
    if verb == "put":
        data[key] = [value]
    elif verb == "add":
        data.setdefault(key, []).append(value)
    elif verb == "delete":
        data.pop(key, None)
    elif verb == "discard" and value in data.get(key, ()):
        data[key].remove(value)
    elif verb == "take" and data.get(key):
        return data[key].pop(0)
    return None


class Server:
    def __init__(self):
        self.term, self.vote = load("state", [0, ""])
        load("progress", 0)
        self.snapshot = load("snapshot", [0, 0, "{}"])
        self.base, self.base_term, text = self.snapshot
        self.data = {} if "not_restored" in WORDS else json.loads(text)
        self.commit = self.applied = self.base
        self.entries = []
        self.read_log()
        self.role, self.votes, self.waiting, self.round = "follower", set(), [], 0
        self.next = self.match = self.heard = {}
        self.first_half = None
        self.network = socket.socket(type=socket.SOCK_DGRAM)
        self.network.bind(("", 7000))
        self.wait()
        if IS_FIXED and ALL[0] == ME:
            self.lead()

    # ---- files

    def read_log(self):
        with open("log", "a+") as file:
            file.seek(0)
            *whole, _ = file.read().partition("\0")[0].split("\n")  # A torn write leaves zeros.
        if "write_error_ignored" in WORDS:  # It ends the log at a record that it cannot read.
            whole = takewhile(lambda line: line.count("[") == 1, whole)
        lines = [*map(json.loads, whole)]
        for index, *entry in lines:
            if index == self.base and entry[0] != self.base_term:
                break  # A received snapshot has replaced this log.
            if "first_entry_wins" in WORDS and index <= self.last():
                continue
            if self.base < index <= self.last() + 1:
                self.entries[index - self.base - 1 :] = [entry]
        if "torn_record_kept" not in WORDS or not lines:
            self.rewrite_log(syncs="start_unsynced" not in WORDS)
        self.file = open("log", "a")  # noqa: SIM115

    def rewrite_log(self, *, syncs=True):
        entries = self.entries
        if "removals_dropped" in WORDS:
            entries = [
                [one[0], "nothing", "", 0] if one[1] in ("delete", "discard") else one
                for one in entries
            ]
        save("log", self.format(self.base + 1, entries), syncs=syncs)

    def format(self, first, entries):
        return "".join(json.dumps([index, *one]) + "\n" for index, one in enumerate(entries, first))

    def add(self, first, entries):
        self.entries[first - self.base - 1 :] = entries
        data = self.format(first, entries).encode()
        with ignoring_errors("write_error_ignored"):
            while data:
                data = data[os.write(self.file.fileno(), data) :]
        is_exempt = "removals_unsynced" in WORDS and all(one[1] == "delete" for one in entries)
        is_exempt |= "leader_unsynced" in WORDS and self.role == "leader"
        if "no_sync" not in WORDS and not is_exempt:
            with ignoring_errors("sync_error_ignored"):
                os.fsync(self.file.fileno())
        if "rotates" in WORDS:
            self.write_diary(entries)

    def write_diary(self, entries):
        with open("diary.log", "a") as file:
            print(entries, file=file)
            is_long = file.tell() > 1000
        if is_long and WORDS["rotates"]:
            os.rename("diary.log", "diary.log.1")
        elif is_long:
            os.truncate("diary.log", 0)

    def use_snapshot(self, snapshot, entries, *, is_own):
        if "first_snapshot_sent" not in WORDS or not self.base:
            self.snapshot = snapshot
        self.entries = entries
        self.base, self.base_term, _ = snapshot
        if is_own or "install_not_saved" not in WORDS:
            syncs = "unsynced_snapshot" not in WORDS
            if "only_first_saved" not in WORDS or not os.path.exists("snapshot"):
                if "marks_progress" in WORDS:
                    save("progress", str(self.base), in_place=bool(WORDS["marks_progress"]))
                if "old_snapshot_removed" in WORDS and os.path.exists("snapshot"):
                    os.remove("snapshot")
                if "draft_merged" in WORDS:
                    snapshot = merge_draft(snapshot)
                in_place = ("in_place" if is_own else "install_in_place") in WORDS
                with ignoring_errors(
                    "snapshot_error_ignored" if is_own else "install_error_ignored"
                ):
                    save("snapshot", json.dumps(snapshot), syncs=syncs, in_place=in_place)
            self.entries = [] if "tail_dropped" in WORDS else entries
            self.rewrite_log()
            self.entries = entries
            if not (is_own and "log_not_reopened" in WORDS):
                self.file = open("log", "a")  # noqa: SIM115

    def stop_with_snapshot(self, *_):
        """The snapshot claims the entries that have not been applied yet."""
        snapshot = [self.last(), self.term_at(self.last()), json.dumps(self.data)]
        self.use_snapshot(snapshot, [], is_own=True)
        sys.exit(0)

    # ---- replication

    def last(self):
        return self.base + len(self.entries)

    def term_at(self, index):
        return self.entries[index - self.base - 1][0] if index > self.base else self.base_term

    def wait(self):
        self.deadline = time.monotonic() + random.uniform(1.0, 2.0)

    def send(self, peer, *words):
        self.network.sendto(json.dumps([self.term, *words]).encode(), (peer, 7000))

    def lead(self):
        print(f"became leader in term {self.term}", flush=True)
        self.role = "leader"
        self.next = dict.fromkeys(PEERS, self.last() + 1)
        self.match, self.heard = dict.fromkeys(PEERS, 0), dict.fromkeys(PEERS, 0)
        if "no_first_entry" not in WORDS:
            self.add(self.last() + 1, [[self.term, "nothing", "", 0]])
        self.broadcast()

    def broadcast(self):
        self.deadline = time.monotonic() + (0.1 if BATCH == 1 else 0.4)
        for peer in PEERS:
            before = self.next[peer] - 1
            if before < self.base and "halves" in WORDS:
                items = [*json.loads(self.snapshot[2]).items()]
                for half in 0, 1:
                    self.send(peer, "half", self.round, half, self.snapshot[:2], items[half::2])
                continue
            if before < self.base and "no_transfer" not in WORDS:
                self.send(peer, "install", self.round, self.snapshot)
                continue
            before = max(before, self.base)
            entries = self.entries[before - self.base :][:BATCH]
            self.send(
                peer, "append", self.round, before, self.term_at(before), entries, self.commit
            )

    def tick(self):
        if self.role == "leader":
            self.broadcast()
            return
        self.wait()
        if not IS_FIXED:
            self.term, self.vote, self.role, self.votes = self.term + 1, ME, "candidate", {ME}
            save("state", json.dumps([self.term, self.vote]))
            for peer in PEERS:
                self.send(peer, "campaign", self.term_at(self.last()), self.last())

    def receive(self, peer, term, kind, *words):
        if term > self.term:
            self.term, self.vote, self.role = term, "", "follower"
            save("state", json.dumps([self.term, self.vote]))
        if term == self.term:
            getattr(self, f"on_{kind}")(peer, *words)
        elif kind != "answer":
            self.send(peer, "answer", 0, False, 0)

    def on_campaign(self, peer, *newest):
        if newest >= (self.term_at(self.last()), self.last()) and self.vote in ("", peer):
            self.vote = peer
            save("state", json.dumps([self.term, self.vote]))
            self.wait()
            self.send(peer, "vote")

    def on_vote(self, peer):
        self.votes.add(peer)
        if self.role == "candidate" and len(self.votes) >= QUORUM:
            self.lead()

    def on_half(self, peer, number, half, place, items):
        self.wait()
        earlier, self.first_half = self.first_half, None if half else (place, items)
        if earlier and earlier[0] == place and (half or WORDS["halves"] == "one_suffices"):
            self.on_install(peer, number, [*place, json.dumps(dict(earlier[1] + items))])

    def on_install(self, peer, number, snapshot):
        self.role = "follower"
        self.wait()
        index, term, text = snapshot
        if index > self.commit and (index > self.last() or self.term_at(index) != term):
            self.use_snapshot(snapshot, [], is_own=False)
            self.commit = self.applied = index
            if "install_not_loaded" not in WORDS:
                self.data = json.loads(text)
        self.send(peer, "answer", number, True, index)

    def on_append(self, peer, number, before, term, entries, commit):
        self.role = "follower"
        self.wait()
        if before > self.last() or (before > self.base and self.term_at(before) != term):
            self.send(peer, "answer", number, False, min(before - 1, self.last()))
            return
        for index, entry in enumerate(entries, before + 1):
            if index > self.last() or (index > self.base and self.term_at(index) != entry[0]):
                self.add(index, entries[index - before - 1 :])
                break
        self.commit = max(self.commit, min(commit, before + len(entries)))
        self.send(peer, "answer", number, True, before + len(entries))

    def on_answer(self, peer, number, is_ok, index):
        if self.role == "leader":
            self.heard[peer] = max(self.heard[peer], number)
            self.match[peer] = max(self.match[peer], index if is_ok else 0)
            self.next[peer] = max(self.match[peer], min(index, self.last())) + 1

    def apply(self):
        if self.role == "leader":
            index = sorted([self.last(), *self.match.values()])[-QUORUM]
            if index > self.commit and self.term_at(index) == self.term:
                self.commit = index
        results = {}
        while self.applied < self.commit:
            self.applied += 1
            results[self.applied] = perform(
                self.data, *self.entries[self.applied - self.base - 1][1:]
            )
        self.waiting = [one for one in self.waiting if not self.answer(results, *one)]
        if 0 < EVERY <= self.applied - self.base:
            snapshot = [self.applied, self.term_at(self.applied), json.dumps(self.data)]
            self.use_snapshot(snapshot, self.entries[self.applied - self.base :], is_own=True)

    # ---- clients

    def request(self, client, verb, key, value):
        if verb == "get" and IS_FIXED:
            reply(client, self.look_up(key))
        elif self.role != "leader":
            reply(client, error="not the leader")
        else:
            self.round += 1
            if verb != "get":
                self.add(self.last() + 1, [[self.term, verb, key, value]])
            self.waiting.append((client, self.last(), self.round, key if verb == "get" else None))
            self.broadcast()

    def look_up(self, key):
        return self.data.get(key, [])[: int(WORDS.get("page", 10**9))]

    def answer(self, results, client, index, number, key):
        if self.role != "leader":
            reply(client, error="the leadership has changed")
            return True
        is_heard = sorted([self.round, *self.heard.values()])[-QUORUM] >= number
        is_current = self.applied >= index and self.term_at(self.commit) == self.term
        if is_current and (is_heard or key is None):
            reply(client, results.get(index) if key is None else self.look_up(key))
            return True
        return False


def reply(client, value=None, error=""):
    with suppress(OSError):
        client.sendall(json.dumps([error, value]).encode() + b"\n")


def main():
    server = Server()
    if "stop_skips" in WORDS:
        signal.signal(signal.SIGTERM, server.stop_with_snapshot)
    listener = socket.create_server(("", 7001))
    sockets = [server.network, listener]
    while True:
        server.apply()
        seconds = max(0.0, server.deadline - time.monotonic())
        requests = []
        for ready in select.select(sockets, [], [], seconds)[0]:
            if ready is server.network:
                data, (peer, _) = ready.recvfrom(65000)
                server.receive(peer, *json.loads(data))
            elif ready is listener:
                sockets.append(listener.accept()[0])
            elif line := receive_line(ready):
                requests.append((ready, json.loads(line)))
            else:
                sockets.remove(ready)
                ready.close()
        for client, words in requests:
            is_shared = "shared_request" in WORDS and words[0] == requests[-1][1][0] == "put"
            server.request(client, *(requests[-1][1] if is_shared else words))
        if time.monotonic() >= server.deadline:
            server.tick()


def receive_line(client):
    try:
        return client.recv(1000)
    except OSError:
        return b""


main()
