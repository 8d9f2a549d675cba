"""The client of a ready-made workload: one or two threads for each server, which log their operations.

This file runs as a node of the system under test, so it imports only the standard library. Stored traces
contain its timers and lines. A change to either needs a new setting that old traces lack.

    n1 add(700001) begins
    n1 add(700001) begins: 12.345      with the time, if the target promises a `failover`
    n1 add(700001) ok                  it took effect
    n1 add(700001) fails: REASON       it certainly had no effect
    n1 add(700001) unknown: REASON     it may have taken effect, or may do so later
    n1 read() ok: "700001-700004 700006"
    n1 read() malformed: REASON        the user's operation returned something of the wrong shape
    n1 rests                           it leaves out its operations, until the line `n1 works`
    n1+ add(700002) begins             the second client of n1, which works only now and then
    workload version 4                 the first line; it tells the checker which rules apply

The minimizer shortens a run with the lines `n1 rests`, `n1 works` and `fewer writes` on the standard input.
`administration.py` performs the actions of an operator, and `side_clients.py` the background operations.
"""

from __future__ import annotations

import contextlib
import functools
import importlib.util
import inspect
import itertools
import json
import os
import random
import re
import select
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable
from time import monotonic_ns
from typing import Any

PLAN_FILE = "demi_workload.json"
BEGINS, OK, FAILS, UNKNOWN, MALFORMED = "begins", "ok", "fails", "unknown", "malformed"
RESTS, WORKS, FEWER_WRITES = "rests", "works", "fewer writes"
SET_UP_AGAIN = "set up again"
"""The line that follows an erasure of all disks by the control of a search."""
SECOND, VERSION_LINE = "+", "workload version"
ADMIN, OPERATOR, ADMIN_MODULE = "admin", "!", "demi_administration"
STATE, BACKGROUND, IN_BACKGROUND, SIDE_MODULE = "state", "background", "~", "demi_side_clients"
UNSETTLED_READS, SETTLED_READS, RECENT_KEYS = 24, 2, 24
"""With `stale_reads`, a round reads up to so many keys that are new or differ between servers, and so many
others. After an error, so many of the latest keys are read again."""
REMOVED_SHARE = 0.3
"""In this share of its rounds, a client of a set with `remove` takes a value out."""
MEETING_PERIODS = 3
"""Operations take milliseconds, so they overlap only by design: all clients meet once in so many periods."""
FIRST_VALUE = 700_001
"""Values have six digits, so that they stand out in the servers' messages and logs."""
KEYS = "k1", "k2"
DRAIN_ROUNDS = 5
"""A queue is emptied only in every so many rounds, since it can lose only what rests in it."""
REASON_CHARACTERS = 200
READ_ONLY = ("read",)
WRITES = "add", "append", "write", "enqueue"
WRITES_PER_RECOVERY = 3
"""Even with `fewer writes`, a client shows so often within `recovery` that its server still takes them."""
Operation = Callable[[dict[str, Any]], Any]


class Abandoned(BaseException):
    """Ends a thread whose operation has timed out, and which another thread has replaced."""


class NoEffectError(Exception):
    """An operation failed before it was sent."""


class Inert:
    """Stands for the target while its file is imported for the operations alone."""

    def __getattr__(self, name: str) -> Inert:
        return self

    def __call__(self, *args: object, **options: object) -> Inert:
        return self


# ---- The user's operations


class Operations:
    """Turns the description of each operation in the plan into a function of its arguments."""

    def __init__(self, plan: dict[str, Any]) -> None:
        self._plan = plan
        self._modules: dict[str, Any] = {}
        self._passed: dict[str, Any] = {}
        self.take_client: set[str] = set()
        """The names of those that have the parameter `client`."""
        self.by_name = {name: self._make(name, how) for name, how in plan["operations"].items()}

    def _make(self, name: str, how: dict[str, Any]) -> Operation:
        if "command" in how:
            timeout = how.get("timeout", self._plan["timeout"])
            return functools.partial(self._run_command, how["command"], timeout)
        module = self._import(how["file"])
        function = getattr(module, how["function"]) if how["function"] else self._passed[name]
        names = [*inspect.signature(function).parameters]
        if "client" in names:
            self.take_client.add(name)
        return lambda given: function(**{name: given[name] for name in names if name in given})

    def _import(self, file: str) -> Any:
        if file not in self._modules:
            with contextlib.suppress(ImportError):
                vars(importlib.import_module("demi"))["replicated"] = self._capture
            sys.path.insert(0, os.path.dirname(os.path.abspath(file)))
            spec = importlib.util.spec_from_file_location(f"operations_{len(self._modules)}", file)
            assert spec is not None and spec.loader is not None
            module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
            spec.loader.exec_module(module)
            self._modules[file] = module
        return self._modules[file]

    def _capture(self, name: str, *args: object, **options: Any) -> Inert:
        """Replace `demi.replicated`, to get hold of operations that have no name, such as lambdas."""
        if name == self._plan["name"]:
            actions = {**(options.get(ADMIN) or {}), **(options.get(BACKGROUND) or {})}.items()
            self._passed = options | {name: getattr(how, "run", how) for name, how in actions}
        return Inert()

    def _run_command(self, words: list[str], timeout: float, given: dict[str, Any]) -> object:
        def fill(found: re.Match[str]) -> str:
            if found[1] not in given:
                return found[0]
            value = given[found[1]]
            return value if isinstance(value, str) else json.dumps(value)

        given = {**self._plan["addresses"], **given, "hosts": ",".join(given["hosts"])}
        command = [re.sub(r"\{([\w.-]+)\}", fill, word) for word in words]
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout,
            check=False,
        )
        if done.returncode:
            output = (done.stderr or done.stdout).strip()
            raise RuntimeError(f"{' '.join(command)} exited with {done.returncode}: {output}")
        try:
            return json.loads(done.stdout)
        except ValueError:
            return CommandOutput(done.stdout.strip())


class CommandOutput(str):
    """What a command has printed, if that is not JSON."""

    __slots__ = ()


# ---- The shapes of results


def to_value(result: Any) -> int | None:
    """Return the one value that an operation has read. Raise ValueError or TypeError for anything else."""
    if result is None or result in ("", b""):
        return None
    if isinstance(result, bool | float):
        raise TypeError
    return int(result)


def to_ranges(result: Any) -> str:
    """Return the values that an operation has read, in their order, with runs joined as in `1-4 6`."""
    if isinstance(result, CommandOutput):
        result = result.replace(",", " ").split()
    elif isinstance(result, int) and not isinstance(
        result, bool
    ):  # a command that printed one value
        result = [result]
    if isinstance(result, str | bytes):
        raise TypeError
    values = [int(value) for value in result]
    if isinstance(result, set | frozenset):
        values.sort()
    runs: list[list[int]] = []
    for value in values:
        if runs and runs[-1][1] + 1 == value:
            runs[-1][1] = value
        else:
            runs.append([value, value])
    return " ".join(str(first) if first == last else f"{first}-{last}" for first, last in runs)


def from_ranges(text: str) -> list[int]:
    """Return the values of a result of `to_ranges`."""
    runs = re.findall(r"(-?\d+)(?:-(-?\d+))?", text)
    return [value for first, last in runs for value in range(int(first), int(last or first) + 1)]


def to_decision(result: Any) -> bool:
    """Return whether a lock was granted. None is no decision: it is what a forgotten `return` gives."""
    if result is None:
        raise TypeError
    text = result.decode(errors="replace") if isinstance(result, bytes) else result
    return bool(result) and not (isinstance(text, str) and text.strip().lower() in ("0", "false"))


def to_steps(steps: list[list[Any]], reads: Any) -> list[list[Any]]:
    """Return the steps of a transaction with the lists that its reads have returned."""
    lists = [from_ranges(to_ranges(() if read is None else read)) for read in reads]
    if len(lists) != sum(step[0] == "r" for step in steps):
        raise ValueError
    return [[f, key, lists.pop(0) if f == "r" else value] for f, key, value in steps]


# ---- The clients


class Workload:
    """What the clients share. Its lock orders their lines as their operations happened."""

    def __init__(self, plan: dict[str, Any]) -> None:
        operations = Operations(plan)
        self.plan, self.operations = plan, operations.by_name
        self.take_client = operations.take_client
        self.values = itertools.count(FIRST_VALUE)
        self.lock = threading.Lock()
        self.pending: dict[Client, tuple[float, str]] = {}
        """The deadline and the description of each operation in progress."""
        self.lock_owners: set[str] = set()
        """The clients that may hold the lock of the workload `lock`."""
        self.rounds = dict.fromkeys(plan["hosts"], 0)
        self.next_writes: dict[str, float] | None = None
        """After `fewer writes`, the time before which each client whose last write succeeded makes none."""
        self._resting: set[str] = set()
        self.removable: set[int] = set()
        """The acknowledged values that nobody has tried to remove."""
        self.operator: Any = None  # Its module lies beside this one only if the plan has actions.
        if ADMIN in plan:
            self.operator = importlib.import_module(ADMIN_MODULE).Operator(self)
        self.side_clients: Any = None  # Likewise.
        if BACKGROUND in plan or STATE in plan:
            self.side_clients = importlib.import_module(SIDE_MODULE).SideClients(self)
        self.seen_values: dict[str, dict[str, int | None]] = {}
        """With `stale_reads`, what each server has last returned for each key that was written."""

    def is_member(self, server: str) -> bool:
        return self.operator is None or self.operator.owes_service(server)

    def is_resting(self, server: str) -> bool:
        """Obey the lines on the standard input, and return whether a client leaves out this round."""
        with self.lock:
            # An operator reads them as soon as they come.
            if self.operator is None and select.select([0], [], [], 0)[0]:
                for order in os.read(0, 65536).decode().splitlines():
                    self.obey(order)
            is_held = self.side_clients is not None and self.side_clients.holds_clients
            return is_held or server in self._resting or not self.is_member(server)

    def obey(self, order: str) -> None:
        """Carry out a line of the minimizer. The caller holds the lock."""
        name, _, verb = order.partition(" ")
        if order == FEWER_WRITES:
            self.next_writes = {}
        elif name == BACKGROUND and verb not in (RESTS, WORKS):
            self.side_clients.start_background(verb)
        elif order == SET_UP_AGAIN:
            threading.Thread(target=self._set_up_again, daemon=True).start()
        else:
            (self._resting.add if verb == RESTS else self._resting.discard)(name)
            log(name, verb)

    def _set_up_again(self) -> None:
        session = Client(self, next(iter(self.plan["hosts"])))
        while True:
            with contextlib.suppress(Exception):
                session.call("setup", {})
                return
            session.disconnect()
            time.sleep(self.plan["period"])

    def run(self) -> None:
        """Start the clients, and replace each one whose operation has timed out."""
        timeout = self.plan["timeout"]
        if "version" in self.plan:
            log(VERSION_LINE, str(self.plan["version"]))
        if self.operator is not None:
            self.operator.start()
        Client(self, next(iter(self.plan["hosts"]))).start(is_set_up="setup" not in self.operations)
        while True:
            with self.lock:
                now = time.monotonic()
                for client, (deadline, call) in [*self.pending.items()]:
                    if deadline <= now:
                        del self.pending[client]
                        log(call, UNKNOWN, f"no response within {timeout:g} s")
                        Client(self, client.name, client.operation).start(client.is_set_up)
                deadlines = [deadline for deadline, _ in self.pending.values()]
            time.sleep(min(deadlines, default=now + timeout) - now)


def log(call: str, status: str, detail: str = "") -> None:
    os.write(1, f"{call} {status}{': ' if detail else ''}{detail}\n".encode())


def describe_error(error: BaseException) -> str:
    """Describe an exception in one line, with the last place in the user's own files."""
    frames = traceback.extract_tb(error.__traceback__)
    own = [
        frame for frame in frames if os.path.dirname(os.path.abspath(frame.filename)) == os.getcwd()
    ]
    ours = os.path.basename(__file__), f"{ADMIN_MODULE}.py", f"{SIDE_MODULE}.py"
    own = [frame for frame in own if os.path.basename(frame.filename) not in ours]
    place = f" ({os.path.basename(own[-1].filename)}:{own[-1].lineno})" if own else ""
    return " ".join(f"{type(error).__name__}: {error}".split())[:REASON_CHARACTERS] + place


class Client:
    """One thread that works with one server, until an operation times out."""

    def __init__(self, workload: Workload, name: str, timed_out: str = "") -> None:
        self.workload, self.name, self.is_set_up = workload, name, False
        self.server = name.removesuffix(SECOND)
        self.operation, self._timed_out = "", timed_out
        self._plan = workload.plan
        self._random = random.Random()  # Under demi, its seed comes from the seed of the run.
        self._connection: Any = None
        self._loop: Any = None

    def start(self, is_set_up: bool) -> None:
        self.is_set_up = is_set_up
        threading.Thread(target=self._run, name=self.server, daemon=True).start()

    def _run(self) -> None:
        workload = self.workload
        try:
            while not self.is_set_up:
                self.is_set_up = self.perform("setup")[0] == OK
                if not self.is_set_up:
                    self._sleep(1)
            with workload.lock:
                is_first = not any(workload.rounds.values())
                workload.rounds.update(dict.fromkeys(workload.rounds, 1) if is_first else {})
            for server in [*workload.rounds][1:] if is_first else ():
                Client(workload, server).start(is_set_up=True)
            if is_first and workload.side_clients is not None:
                workload.side_clients.start_comparing()
            # Two clients with one owner's name could not share a lock.
            has_seconds = is_first and "version" in self._plan and self._plan["kind"] != "lock"
            for server in workload.rounds if has_seconds else ():
                Client(workload, server + SECOND).start(is_set_up=True)
            while self.name != self.server:
                self._join_meeting()
            while True:
                workload.rounds[self.server] += 1
                if not workload.is_resting(self.server):
                    getattr(self, f"_use_{self._plan['kind']}")()
                elif not workload.is_member(self.server):
                    self._leave_server()
                self._sleep(1)
        except Abandoned:
            self.disconnect()
        except BaseException:  # A client that stopped silently would look like a dead server.
            traceback.print_exc()
            os._exit(1)

    def _leave_server(self) -> None:
        """Stop using a server that is no member. A lock that it has granted is released through another."""
        self.disconnect()
        if self.server in self.workload.lock_owners:
            self._release()
            self.disconnect()

    def _sleep(self, periods: float) -> None:
        """Wait for about so many periods, or until the next meeting if that is about as far away."""
        period = self._plan["period"]
        seconds = periods * period * self._random.uniform(0.5, 1.5)
        if "version" in self._plan and periods == 1:
            left = self._until_meeting()
            seconds = left if left < seconds + period / 2 else seconds
        self._pause(seconds)

    def _until_meeting(self, every: int = 1, turn: int = 0) -> float:
        """Return the seconds until the next meeting, or until the next of those that are one's turn."""
        interval = round(MEETING_PERIODS * self._plan["period"] * 1e9)
        now = monotonic_ns()
        number: int = (now + interval // 100) // interval + 1
        number += (turn - number) % every
        # `sleep` rounds up to nanoseconds. An error of one would wake the clients in separate steps.
        return float((number * interval - now - 0.5) / 1e9)

    def _join_meeting(self) -> None:
        """Make one round beside the server's first client. The servers take turns."""
        workload, servers = self.workload, [*self.workload.rounds]
        self._pause(self._until_meeting(len(servers), servers.index(self.server)))
        if not workload.is_resting(self.server):
            getattr(self, f"_use_{self._plan['kind']}")()

    def _pause(self, seconds: float) -> None:
        if self._loop is None:
            time.sleep(seconds)
        else:  # An asynchronous library answers heartbeats only while its loop runs.
            self._wait(importlib.import_module("asyncio").sleep(seconds))

    # ---- one round of each kind of workload

    def _use_set(self) -> None:
        _, seen = self.perform("read", shape=(to_ranges, "the values, as a list or a set"))
        if seen and "remove" in self.workload.operations and self._random.random() < REMOVED_SHARE:
            self._remove_one(from_ranges(seen))
        value = next(self.workload.values)
        if self.perform("add", value=value)[0] == OK:
            self.workload.removable.add(value)

    def _remove_one(self, seen: list[int]) -> None:
        """Remove a value that this server has, since many stores ignore the removal of any other."""
        with self.workload.lock:
            values = sorted(self.workload.removable.intersection(seen))
            if not values:
                return
            self.workload.removable.remove(value := self._random.choice(values))
        self.perform("remove", value=value)

    def _use_log(self) -> None:
        self.perform("read", shape=(to_ranges, "the values, as a list"))
        self.perform("append", value=next(self.workload.values))

    def _use_register(self) -> None:
        key = self._random.choice(KEYS)
        # A write hides the loss of the one before, so it mostly follows a successful read.
        status, _ = self.perform("read", key=key, shape=(to_value, "the value, or None"))
        if status == OK or self._random.random() < 0.5:
            self.perform("write", key=key, value=next(self.workload.values))

    def _use_keys(self) -> None:
        """Write a new key, so that no write hides a loss. Clients that meet write the same one."""
        seen = self.workload.seen_values
        own = f"k{round(time.monotonic() * 100)}"
        for key in self._choose_keys() or [own]:
            status, value = self.perform("read", key=key, shape=(to_value, "the value, or None"))
            if status != OK:
                for age, values in enumerate([*seen.values()][::-1]):
                    if age < RECENT_KEYS or values.get(self.server) is None:
                        values.pop(self.server, None)
                break
            seen.get(key, {})[self.server] = value
        if self.perform("write", key=own, value=next(self.workload.values))[0] == OK:
            seen.setdefault(own, {})

    def _choose_keys(self) -> list[str]:
        """Return the keys that this server lacks or that differ, the oldest first, and some others."""
        unsettled, settled = list[str](), list[str]()
        for key, values in [*self.workload.seen_values.items()]:
            is_settled = (
                values.get(self.server) is not None
                and len({one for name, one in [*values.items()] if self.workload.is_member(name)})
                == 1
            )
            (settled if is_settled else unsettled).append(key)
        others = self._random.sample(settled, min(len(settled), SETTLED_READS))
        return [*unsettled[:UNSETTLED_READS], *others]

    def _use_queue(self) -> None:
        is_draining = self.workload.rounds[self.server] % DRAIN_ROUNDS == 2
        while is_draining:
            is_draining = (
                self.perform("dequeue", shape=(to_value, "a value, or None"))[1] is not None
            )
        self.perform("enqueue", value=next(self.workload.values))

    def _use_lock(self) -> None:
        owners = self.workload.lock_owners
        if self.server in owners:
            self._release()
        owners.add(self.server)
        status, is_granted = self.perform("acquire", shape=(to_decision, "True or False"))
        if is_granted:
            self._sleep(0.5)
            self._release()
        elif status != UNKNOWN:
            owners.discard(self.server)

    def _release(self) -> None:
        if self.perform("release")[0] == OK:
            self.workload.lock_owners.discard(self.server)

    def _use_transactions(self) -> None:
        keys = [self._random.choice(KEYS) for _ in range(self._random.randint(1, 3))]
        steps: list[list[Any]] = [["r", key, None] for key in KEYS if self._random.random() < 0.7]
        steps += [["append", key, next(self.workload.values)] for key in keys[1:]]
        steps.append(["r", keys[0], None])
        shape = functools.partial(to_steps, steps), "a list with one list of values for each read"
        self.perform("transact", shape=shape, steps=steps)

    # ---- one operation

    def perform(
        self, name: str, shape: tuple[Callable[[Any], Any], str] | None = None, **arguments: Any
    ) -> tuple[str, Any]:
        """Perform and log an operation, and return its status and its result."""
        workload, self.operation = self.workload, name
        timed_out, self._timed_out = self._timed_out, ""
        if name == timed_out:  # While reads time out, the writes after them must still be tried.
            return UNKNOWN, None
        next_writes = workload.next_writes if name in WRITES else None
        if next_writes and time.monotonic() < next_writes.get(self.server, 0):
            return FAILS, None
        call = f"{self.name} {name}({json.dumps([*arguments.values()])[1:-1]})"
        with workload.lock:
            workload.pending[self] = time.monotonic() + self._plan["timeout"], call
            log(call, BEGINS, f"{time.monotonic():.3f}" if "failover" in self._plan else "")
        status, result, detail = OK, None, ""
        try:
            returned = self.call(name, json.loads(json.dumps(arguments)))
        except Exception as error:
            is_refused = any(kind.__name__ == "Refused" for kind in type(error).__mro__)
            has_no_effect = is_refused or name in READ_ONLY or isinstance(error, NoEffectError)
            status = FAILS if has_no_effect else UNKNOWN
            detail = str(error) if isinstance(error, NoEffectError) else describe_error(error)
            if not is_refused:  # A late response must not be taken for that of the next request.
                self.disconnect()
        else:
            try:
                result = shape[0](returned) if shape else None
                detail = json.dumps(result) if shape else ""
            except (TypeError, ValueError):
                assert shape is not None
                status = MALFORMED
                detail = f"it returned {repr(returned)[:REASON_CHARACTERS]}, and not {shape[1]}"
        with workload.lock:
            if workload.pending.pop(self, None) is None:
                raise Abandoned
            log(call, status, detail)
            if status == OK and workload.operator is not None:
                workload.operator.note_success(self.server)
        if next_writes is not None and status == OK:
            pause = self._plan["recovery"] / WRITES_PER_RECOVERY
            next_writes[self.server] = time.monotonic() + pause
        return status, result

    def call(self, name: str, arguments: dict[str, Any], connects: bool = True) -> Any:
        """Call one of the user's operations or actions with what it asks for."""
        workload, addresses = self.workload, self._plan["addresses"]
        hosts = [host for server, host in self._plan["hosts"].items() if workload.is_member(server)]
        host = addresses[self.server] if workload.is_member(self.server) else hosts[0]
        given = {**self._plan["settings"], "host": host, "hosts": hosts, "addresses": addresses}
        operations = workload.operations
        if connects and "connect" in operations and self._connection is None:
            try:
                self._connection = self._wait(operations["connect"](given))
            except Exception as error:
                raise NoEffectError(f"connect raised {describe_error(error)}") from error
        given |= {"client": self._connection, "owner": self.server, **arguments}
        result = self._wait(operations[name](given))
        # A generator does its requests, and may fail, only when it is read.
        return [*result] if inspect.isgenerator(result) or isinstance(result, map) else result

    def _wait(self, result: Any) -> Any:
        """Return the result of an operation, after running it if it is a coroutine."""
        if not inspect.isawaitable(result):
            return result
        self._loop = self._loop or importlib.import_module("asyncio").new_event_loop()
        return self._loop.run_until_complete(result)

    def disconnect(self) -> None:
        connection, self._connection = self._connection, None
        closers: Iterable[Any] = (getattr(connection, name, None) for name in ("aclose", "close"))
        for close in itertools.islice(filter(None, closers), 1):
            with contextlib.suppress(Exception):
                self._wait(close())


class AdvancingClock:
    """Shows a later time at each read. Under demi, the clock stands still while this process computes,
    but an operation may wait for it in a loop, or make unique names from it.
    """

    STEP_NS = 100
    MAX_LEAD_NS = 1_000_000
    """A loop that has got so far ahead of the real clock sleeps, so that other threads and nodes run."""

    def __init__(self, read_ns: Callable[[], int], may_sleep: bool) -> None:
        self._read_ns, self._may_sleep, self._last = read_ns, may_sleep, 0

    def nanoseconds(self) -> int:
        now = self._read_ns()
        self._last = max(now, self._last + self.STEP_NS)
        if self._may_sleep and self._last - now > self.MAX_LEAD_NS:
            time.sleep(10 * self.MAX_LEAD_NS / 1e9)
        return self._last

    def seconds(self) -> float:
        return self.nanoseconds() / 1e9


def advance_clocks(may_sleep: bool) -> None:
    for name in "time", "monotonic", "perf_counter":
        clock = AdvancingClock(getattr(time, f"{name}_ns"), may_sleep)
        vars(time).update({name: clock.seconds, f"{name}_ns": clock.nanoseconds})


def shorten_tracebacks() -> None:
    """Let libraries log an exception in one line. While a server is down they log one for every attempt,
    and a traceback reads each of its source files.
    """
    vars(importlib.import_module("linecache"))["checkcache"] = lambda filename=None: None
    if (logging := sys.modules.get("logging")) is not None and logging.lastResort is not None:
        formatter = logging.Formatter()
        formatter.formatException = lambda error: f"{type(error[1]).__name__}: {error[1]}"
        logging.lastResort.setFormatter(formatter)


def main() -> None:
    sys.stdout = sys.stderr  # What the user's operations print must not break the log's lines.
    with open(PLAN_FILE, encoding="utf-8") as file:
        plan = json.load(file)
    plan["addresses"] = dict(zip(plan["servers"], sys.argv[1:], strict=False))
    plan["hosts"] = {name: plan["addresses"][name] for name in plan["endpoints"]}
    is_current = plan.get("version", 1) >= 3
    if is_current:
        advance_clocks(may_sleep=plan["version"] >= 4)
    workload = Workload(plan)
    if is_current:
        shorten_tracebacks()
    workload.run()


if __name__ == "__main__":
    main()
