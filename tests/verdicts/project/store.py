"""One store for every workload: n1 orders all writes in a log, and n2 copies that log.

    store.py n1|n2 PEER switches [new]

The file `switches` has the words of a cell; `matrix.py` describes them. The store prints `DEFECT` whenever a
defect takes effect, with the values that it has dropped.
"""

import _random
import _signal as signal
import _socket as socket
import os
import select
import sys
import time

PORT = 7070
NAME, PEER = sys.argv[1], (sys.argv[2], PORT)
with open("switches") as file:
    ON = {*file.read().split()}
STEADY_KEYS = "k1", "k2"
READS = "all", "get"
HAS_LOCAL_READS = bool(ON & {"set", "removal", "log", "keys"})
draw = _random.Random().random


def has_row(key):
    return "two_rows" not in ON or key in STEADY_KEYS


class Store:
    """An entry of the log is a list of changes. Each appends a value to a key, or removes it."""

    def __init__(self):
        self.now = self.started = self.heard = time.monotonic()
        self.has_restarted = os.path.exists("log")
        self.upset = self.now if self.has_restarted else None
        """The time of the restart, or of the peer's return."""
        self.disk = os.open("log", os.O_CREAT | os.O_APPEND | os.O_RDWR)
        *lines, rest = os.read(self.disk, 1 << 24).split(b"\n")
        if rest:
            os.ftruncate(self.disk, sum(len(line) + 1 for line in lines))
        self.log = [(0, [*eval(line)]) for line in lines]
        self.lists, self.applied, self.stored = {}, 0, len(lines)
        self.timers, self.forwarded, self.last_used = [], {}, {}
        self.is_spinning, self.logins, self.shown_at = False, {}, 0
        self.port, self.listener = socket.socket(type=socket.SOCK_DGRAM), socket.socket()
        for one in self.port, self.listener:
            one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            one.bind(("", PORT))
        self.listener.listen()
        self.peer = (socket.gethostbyname(PEER[0]), PORT) if "keeps_address" in ON else PEER
        if "send_signal" in ON:
            signal.signal(signal.SIGHUP, self.reload)
        if ON & {"forgets", "forgets_and_wedges"} or (
            "forgets_in_upgrade" in ON and "new" in sys.argv
        ):
            self.forget(self.stored)
        elif "forgets_oldest" in ON:
            self.forget(min(8, self.stored))
        elif "forgets_new_keys" in ON:
            for _, changes in self.log:
                self.drop([change for change in changes if change[1] not in STEADY_KEYS])
                changes[:] = [change for change in changes if change[1] in STEADY_KEYS]
        elif "undoes_overwrites" in ON:
            self.undo_overwrites()
        elif "forgets_later" in ON and self.has_restarted:
            self.after(10, lambda: self.forget(len(self.log)))
        self.beat()

    def reload(self, *_):
        if "forgets_in_reload" in ON:
            self.forget(len(self.log))

    def is_upset(self, least, most=1e9):
        return self.upset is not None and least <= self.now - self.upset < most

    def after(self, seconds, action):
        self.timers.append((self.now + seconds, action))

    # ---- the log

    def drop(self, changes):
        if changes:
            print("DEFECT", *(value for _, _, value in changes), flush=True)
        return []

    def forget(self, count):
        self.log[:count] = [(0, self.drop(changes)) for _, changes in self.log[:count]]
        self.lists, self.applied = {}, 0

    def undo_overwrites(self):
        keys = set()
        for index, (_, changes) in enumerate(self.log):
            for _, key, _ in changes:
                self.log[index] = 0, self.drop(changes) if key in keys else changes
                keys.add(key)

    def keep(self, changes, visible=0):
        line = f"{changes!r}\n".encode()
        if os.write(self.disk, line) < len(line):
            os._exit(1)
        os.fsync(self.disk)
        self.log.append((visible, changes))

    def commit(self, *changes):
        changes = [change for change in changes if has_row(change[1])]
        self.keep(self.drop(changes) if "swallows" in ON and self.is_upset(0) else changes)
        self.send("push", len(self.log) - 1, [self.log[-1][1]])

    def values(self, key):
        while self.applied < len(self.log) and self.log[self.applied][0] <= self.now:
            for is_added, changed, value in self.log[self.applied][1]:
                values = self.lists.setdefault(changed, [])
                if is_added:
                    values.append(value)
                elif value in values:
                    values.remove(value)
            self.applied += 1
        return [*self.lists.get(key, ())]

    # ---- the peer

    def send(self, *message):
        if self.peer is PEER or self.peer[0] == socket.gethostbyname(PEER[0]):
            self.port.sendto(repr(message).encode(), self.peer)
        elif message[0] == "rest":
            self.drop([change for changes in message[2] for change in changes])

    def beat(self):
        if NAME == "n2":
            self.send("pull", len(self.log), None)
            self.after(0.2 if "polls" in ON else 2, self.beat)

    def hear(self, verb, number, content):
        if self.now - self.heard > 5:
            self.upset = self.now
        self.heard = self.now
        starts_loop = "spins" in ON and NAME == "n1" and self.is_upset(0) and not self.is_spinning
        if starts_loop or verb == "spin":
            self.is_spinning = True
            self.send("spin", 0, None)
        if verb == "pull":
            self.send("rest", number, [changes for _, changes in self.log[number : number + 500]])
        elif verb == "request":
            self.send("response", number, self.execute(*content))
        elif verb == "response" and number in self.forwarded:
            self.respond(self.forwarded.pop(number), content)
        elif verb in ("push", "rest") and number <= len(self.log):
            self.copy(verb, content[len(self.log) - number :])

    def copy(self, verb, entries):
        misses = "misses" in ON and verb == "rest" and self.is_upset(0, 3)
        is_dropped = misses or ("goes_deaf" in ON and self.is_upset(3))
        delay = 2.5 if "lags" in ON else 5 - self.now % 5 if "batches" in ON else 0
        for changes in entries:
            self.shown_at = max(self.now + delay, self.shown_at + 0.2 if "throttles" in ON else 0)
            self.keep(self.drop(changes) if is_dropped else changes, self.shown_at)

    # ---- the clients

    def find_refusal(self, verb):
        is_write = verb not in (*READS, "state", "ping")
        if NAME == "n2" and ON & {"primary", "standby"}:
            is_refused = is_write or ("standby" in ON and verb in READS)
            if is_refused:
                return "not the leader"
        is_wedged = is_write and ON & {"wedges", "forgets_and_wedges"}
        if self.has_restarted and (is_wedged or ("goes_blind" in ON and verb in READS)):
            print("DEFECT", flush=True)
            return "wedged"
        is_busy = (
            ("refuses" in ON and draw() < 1 / 8)
            or ("sheds" in ON and self.is_upset(0, 6) and draw() < 2 / 3)
            or ("bursts" in ON and self.now % 9 > 7)
            or ("read_only" in ON and self.is_upset(0, 6) and is_write)
        )
        return "busy" if is_busy else ""

    def execute(self, verb, key=None, value=None):
        values, result = self.values(key), None
        if verb in READS:
            result = self.read(values) if verb == "all" else self.read(values)[-1:]
        elif verb in ("add", "remove"):
            change = verb == "add", key, value
            is_undone = verb == "remove" and "keeps_removed" in ON and self.has_restarted
            self.commit(*(self.drop([change]) if is_undone else [change]))
        elif verb == "take" and values:
            self.keep([(False, key, result := values[0])])
        elif verb == "acquire":
            if not values:
                self.commit((True, key, value))
            result = values in ([], [value])
        elif verb == "transact":
            result = self.transact(value)
        elif verb == "state":
            result = self.applied, sum(map(len, self.lists.values()))
        return "ok", result

    def read(self, values):
        if "loads" in ON and self.has_restarted and self.now < self.started + 5:
            return []
        if "flickers" in ON and self.has_restarted and values and draw() < 1 / 2:
            print("DEFECT", values.pop(0), flush=True)
        return values

    def transact(self, steps):
        reads, changes = [], []
        for step, key, value in steps:
            if step == "append":
                changes += [(True, key, value)] * has_row(key)
            else:
                reads.append(self.values(key) + [own for _, to, own in changes if to == key])
        self.commit(*changes)
        return reads

    def has_session(self, client):
        if "expires" in ON:
            return self.now < self.logins.get(client, -7) + 7
        return client in self.logins or "sessions" not in ON

    def serve(self, client, request):
        verb = request[0]
        if verb == "log in":
            self.logins[client] = self.now
            self.respond(client, ("ok", None))
        elif verb != "ping" and not self.has_session(client):
            self.respond(client, ("error", "no session"))
        elif refusal := self.find_refusal(verb):
            self.respond(client, ("refused", refusal))
        elif NAME == "n1" or verb == "state" or (HAS_LOCAL_READS and verb in READS):
            self.respond(client, self.execute(*request))
        else:
            self.forwarded[number := draw()] = client
            self.send("request", number, request)

    def respond(self, client, response):
        def send():
            if client in self.last_used:
                self.last_used[client] = self.now
                try:
                    client.sendall(f"{response!r}\n".encode())
                except OSError:
                    self.close(client)

        self.after(4 if "spikes" in ON and draw() < 1 / 20 else 0.3 * ("slow" in ON), send)

    def close(self, client):
        del self.last_used[client]
        self.logins.pop(client, None)
        client.close()

    def receive(self, client):
        try:
            data = client.recv(65536)
        except OSError:
            data = b""
        if not data or ("closes_idle" in ON and self.now - self.last_used[client] > 1.3):
            self.close(client)
        else:
            self.serve(client, eval(data))

    def run(self):
        while True:
            wait = min((max(0.001, due - self.now) for due, _ in self.timers), default=None)
            ready, _, _ = select.select([self.port, self.listener, *self.last_used], [], [], wait)
            self.now = time.monotonic()
            for one in ready:
                if one is self.port:
                    self.hear(*eval(one.recv(65536)))
                elif one is self.listener:
                    self.last_used[client := socket.socket(fileno=one._accept()[0])] = self.now
                    if "few_connections" in ON and len(self.last_used) > 5:
                        self.close(client)
                else:
                    self.receive(one)
            for timer in [timer for timer in self.timers if timer[0] <= self.now]:
                self.timers.remove(timer)
                timer[1]()


Store().run()
