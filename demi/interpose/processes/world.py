"""Define `ProcessWorld`, which runs unmodified Linux programs under ptrace."""

from __future__ import annotations

import gc
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import count
from math import inf
from pathlib import Path
from typing import Any

from demi.core.clusters.evidence import CitedCall
from demi.core.clusters.membership import Standing
from demi.core.errors import TargetError
from demi.core.events import FILL, NEXT_TURN, Event, Kind
from demi.core.locations import IMAGES
from demi.core.redaction import declare_secrets
from demi.core.world import (
    CALLS,
    Capabilities,
    PlaceVisit,
    RefusedCall,
    RunDiagnostics,
    Step,
    SupportsPrograms,
    World,
    node_names,
    supports,
)
from demi.faults.arguments import turns_of
from demi.interpose.framing.base import MakeDecoder, value_of
from demi.interpose.network.faults import without_paused_nodes
from demi.interpose.network.host import usual_address
from demi.interpose.network.model import DELIVERY_SECONDS, TURN, parse_policy, timer_slot
from demi.interpose.network.ports import PendingConnection
from demi.interpose.network.streams import WirePacket
from demi.interpose.notices import Notices
from demi.interpose.processes.assertions import AssertionLog
from demi.interpose.processes.compactions import CompactionWatch
from demi.interpose.processes.containment import holds_file_lock, stays_inside
from demi.interpose.processes.copies.watcher import CopyWatcher
from demi.interpose.processes.faults.accepting import workers_of
from demi.interpose.processes.faults.targeted_faults import AimedFaults
from demi.interpose.processes.fills import FillStep
from demi.interpose.processes.holds.function_traps import watch_node
from demi.interpose.processes.holds.node import Survey
from demi.interpose.processes.holds.programs import follow_plan
from demi.interpose.processes.inspection import ProcessInspection
from demi.interpose.processes.kernel.node import ProcessNode, Stall
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.languages.go_monitor import time_monitors
from demi.interpose.processes.languages.go_random import find_generators, reseed_stripped
from demi.interpose.processes.nodes.state import Observe, ProcessView
from demi.interpose.processes.output.node_output import NodeOutput
from demi.interpose.processes.output.unsupported import Refusals
from demi.interpose.processes.programs.containers import (
    describe_images,
    files_of_image,
    secrets_of,
    with_images,
)
from demi.interpose.processes.programs.launch import (
    RANDOM_ADDRESSES_NOTE,
    can_fix_addresses,
    missing,
    require_support,
)
from demi.interpose.processes.programs.program import Server, assign_addresses
from demi.interpose.processes.programs.start_date import (
    START_DATE,
    choose_date,
    find_certificates,
    format_date,
    parse_date,
)
from demi.interpose.processes.programs.workspace import Workspace
from demi.interpose.processes.supervisor import Supervisor
from demi.interpose.processes.tls_secrets import CALLS_PER_SEARCH
from demi.interpose.processes.tracer.shared_page import NAP
from demi.interpose.python.clock import EPOCH_SECONDS
from demi.interpose.random_stream import Stream, stream_seed
from demi.machine.lanes import MODEL
from demi.machine.tcp import ENDLESS, PACKET
from demi.machine.version import MACHINE_VERSION

DELIVER = int(Kind.DELIVER)
TIMER = int(Kind.TIMER)

BOOT: Event = (int(Kind.START), -1, -1, 0)

CLOCK = "clock"

SLACK = 5_000_000  # Timeouts within so many nanoseconds are one event, as timers fire late.

SHORT_SLEEPS = 500  # At most so many naps end before a timeout, since runtimes nap forever.

REST = 300 * 10**9

"""The nanoseconds without a message or output after which nodes that only poll their clocks count as idle."""

HELD = 0.25

"""The longest time in seconds for which a thread stays preempted; a longer wait is the fault `pause`."""

SILENCE = 5 * 10**9

POLLS = 200_000_000, 1_100_000_000

"""The range of intervals, in nanoseconds, by which a polling server such as `http.server` is
recognized after a long silence.
"""

SILENT_TICKS = 10
"""After so many of its intervals without a message or output, faster ticking counts as polling, too."""

LONG_BINARY_BYTES = 1 << 16
"""Of a longer message that cannot be decoded, a trace holds the beginning, the size and a checksum."""

BATCH_ALLOCATIONS = 50_000
"""During a run, demi collects its own garbage only after so many new objects."""

_TIMERS = TIMER, -1, -1, -1  # sorts before all timer events

_NO_DATA = "connect", "accepted", "fin", "reset", "room"  # the labels of messages without data

_NO_ANSWER = *_NO_DATA, "refused"

_DELIVERY = int(DELIVERY_SECONDS * 1e9)


def processes(world: World) -> ProcessWorld | None:
    """Return the `ProcessWorld` that a world is, or in which some of its nodes run, or else None."""
    if isinstance(world, ProcessWorld):
        return world
    return processes(world.programs) if supports(world, SupportsPrograms) else None


class ProcessWorld(ProcessInspection):
    """A world whose nodes are unmodified programs, run as traced processes.

    Raises TargetError if processes cannot be intercepted on this machine.

    Attributes:
        servers: The `Server` of each node, by name.
        observe: Takes a node's name and its `NodeOutput`, and returns what invariants see. By default
            they see the fields that its patterns matched and the history of its operations.
        inputs: For each label, a function from args to the input: a line of text, an operation (a dict,
            sent and answered as a line of JSON), or a command for a node without a program.
        decoder: Returns the decoder for connections to a port; by default the protocol is detected.
        timers: `ordered` or `bounded(SECONDS)`; see `demi/interpose/network/model.py`.
        beside: The folder from which files named in commands are copied to the nodes.
        one_machine: Whether all nodes share one loopback interface.
    """

    def __init__(
        self,
        servers: Mapping[str, Server],
        *,
        observe: Observe | None = None,
        inputs: Mapping[str, Callable[[Any], Any]] | None = None,
        decoder: Callable[[int], MakeDecoder | None] = lambda port: None,
        timers: str = "ordered",
        beside: Path = Path("/nowhere"),
        one_machine: bool = False,
        start_date: str = "",
    ) -> None:
        self.names: Sequence[str] = node_names(servers)
        self.index = {name: i for i, name in enumerate(self.names)}
        self._policy = parse_policy(timers)
        if self._policy.word == "free":
            raise TargetError(
                "processes share one clock, so the timer policy cannot be `free`",
                remedy="use timers='ordered' or 'bounded(0.25)'",
            )
        self.capabilities = Capabilities(
            MODEL,
            timers,
            exact=bool(missing()[0]) or can_fix_addresses(),
            tier="T1",
            how="processes",
            turns=CALLS,
            given="no node is preempted between two messages",
            machine=MACHINE_VERSION,
            fatal_lines=any(server.fatal for server in servers.values()),
        )
        self.notices = Notices()
        if not self.capabilities.exact:
            self.notices.add(RANDOM_ADDRESSES_NOTE)
        self._servers = [*with_images(servers, beside).values()]
        containers = [server for server in self._servers if server.image]
        for name, server in zip(self.names, self._servers, strict=True):
            declare_secrets(name, secrets_of(server, beside))
        for server in containers:
            files_of_image(server)  # A damaged image is refused before any run.
        self.outputs = [NodeOutput(server) for server in self._servers]
        self._beside = beside
        self._given_date = parse_date(start_date) if start_date else None
        self._keeps_defaults = False
        self._certificates = find_certificates(self._servers, beside)
        self._observe = observe
        self._inputs = dict(inputs or {})
        self.set_up_inputs = set()
        self.kernel = self._make_kernel()
        self._calls_before_run = 0
        if any(server.addresses for server in containers):
            self.kernel.set_addresses(assign_addresses(servers, map(usual_address, count())))
        self._decoder = decoder
        self._one_machine = one_machine
        self._log = []
        self._printed = set()
        self._no_messages()
        self._slot = timer_slot(CLOCK)
        self.has_workers = False  # whether several workers could ever have accepted a connection
        self._place: Workspace | None = None
        self._view: ProcessView | None = None
        self._senders = {}
        self._originals = {}
        self.declared_assertions: Sequence[str] = ()
        """The messages of assertions that are known to exist, whether or not they are reached."""
        self.assertions = AssertionLog()
        self.function_coverage = {}

    def _make_kernel(self) -> Supervisor:
        """Create the supervisor that runs the programs, after checking that this machine supports it."""
        require_support()
        return Supervisor(self.names)

    # ---- the life of a run

    def reset(self, seed: int) -> Step:
        """Start a new run, and run every program until it waits.

        If the programs open certificates that are valid only at another date, they start again at that date.
        """
        date = self._start_date()
        try:
            step = self._begin_run(seed)
        except TargetError:
            if self._start_date() == date:
                raise
            return self._begin_run(seed)
        return step if self._start_date() == date else self._begin_run(seed)

    def _begin_run(self, seed: int) -> Step:
        """Clear all that the last run has left, and start the programs."""
        self.seed = seed
        self.note_silent_ports()
        self._place = self._place or Workspace()
        self._calls_before_run = self.kernel.traps
        self.kernel.reset(seed)
        self._set_start_date()
        self._place.empty()
        self._no_messages()
        self._active = 0  # the time of the last message, input or output, in nanoseconds
        self._step_began: int | None = (
            None  # when the last step began, unless its node had a deadline
        )
        self._clocks: dict[int, Event] = {}  # the timer event of each node that has one
        self._due = [0.0] * len(self.names)  # when that is, in seconds
        self._rung = [0] * len(self.names)
        self._last: tuple[Event, WirePacket] | None = None
        self._aside: dict[Event, Thread] = {}
        self._since: dict[Event, float] = {}  # when each thread was preempted, in seconds
        # (receiver, sender, whether the message had no data).
        self._arrived = set[tuple[int, int, bool]]()
        self._interruptions: list[int] = []  # how many each node has left; see `by_turns`
        self._turned = [0] * len(self.names)
        self._log.clear()
        step = self.current = self.links.step = Step(BOOT)
        self._aimed = []
        self._forget_senders()
        self.finished = set()
        self.assertions = AssertionLog()
        self.function_coverage = {}
        self.compaction_watches = [CompactionWatch() for _ in self.names]
        self._refusals = Refusals()
        self._outside = AimedFaults(self, self.net, self._aimed)
        step.boot_logs = self._boot_all()
        self._view = None
        self._hand_over_log(step)
        return step

    def _hand_over_log(self, step: Step) -> None:
        """Move the lines that were logged into a step that has ended."""
        if not self._log:
            return
        step.log = tuple(self._log)
        step.remarks = tuple(line for line in step.log if line not in self._printed)
        self._log.clear()
        self._printed.clear()

    def _start_date(self) -> int:
        """Return the date at which runs begin: the given one, or one at which the certificates are valid."""
        if self._given_date is not None:
            return self._given_date
        if self._keeps_defaults:
            return EPOCH_SECONDS
        return choose_date(self._certificates)

    def _set_start_date(self) -> None:
        """Give every node the start date, and warn if a certificate is not yet valid at a given one."""
        date = self._start_date()
        for host in self.kernel.hosts:
            host.start_date = date
        if self._given_date is not None and any(
            date < period.first for period in self._certificates
        ):
            self.notices.add(
                f"runs begin at {START_DATE}={format_date(date)}, when a certificate is not yet valid"
            )

    def _note_certificates(self, host: ProcessNode) -> None:
        """Let the certificates that a node has opened decide the start date, or warn if it is too late."""
        if self.current.event == BOOT and self._given_date is None:
            self._certificates |= host.certificates
        elif early := [period for period in host.certificates if period.first > host.start_date]:
            self.notices.add(
                f"{host.name} opens a certificate that is not yet valid at the date of the run; if it"
                f" should be, pass --set {START_DATE}={format_date(choose_date(early))}"
            )
        host.certificates.clear()

    def derived_settings(self) -> Mapping[str, str]:
        """Return the settings that this world has chosen by itself, so that traces record them."""
        date = self._start_date()
        is_chosen = self._given_date is None and date != EPOCH_SECONDS
        derived = {
            START_DATE: format_date(date)
            if is_chosen and self.capabilities.how == "processes"
            else "",
            IMAGES: describe_images(self.servers),
        }
        return {name: value for name, value in derived.items() if value}

    def keep_defaults(self) -> None:
        self._keeps_defaults = True

    @property
    def shows_own_path(self) -> bool:
        """Whether this host has kept demi from showing the programs the folder that they have elsewhere."""
        return bool(self._place and self._place.shows_own_path)

    def reseed(self, seed: int, with_stripped: bool = True) -> None:
        """Switch to the random streams of `seed` in mid-run, so that runs which have shared their
        start-up differ from here on.
        """
        self.seed = seed
        self.net.whole = seed % 2 == 1
        for host in self.kernel.hosts:
            host.reseed(seed)
            self._reseed_go(host, seed, with_stripped)
            if host.machine is not None:
                host.machine.packet = ENDLESS if self.net.whole else PACKET

    def redraw(self, number: int) -> None:
        """Switch to other random streams, also for the programs that start later.

        The new seed keeps its parity, since that decides how messages are split.
        """
        self.reseed(
            2 * Stream(stream_seed(self.seed, f"redraw {number}")).getrandbits(31) + self.seed % 2
        )

    def _reseed_go(self, host: ProcessNode, seed: int, with_stripped: bool) -> None:
        """Reseed a node's Go programs, which ask the kernel for random bytes only at their start."""
        for process in host.processes:
            if process.ended is not None:
                continue
            stream = Stream(stream_seed(seed, f"{host.name}/{process.number}/go"))
            if generators := find_generators(process):
                generators.reseed_library(stream)
                generators.reseed_select(stream)
            elif with_stripped:
                reseed_stripped(process, stream)

    def has_delivered(self) -> bool:
        """Return whether any message has arrived in this run."""
        return bool(self._arrived)

    def has_drawn(self) -> bool:
        """Return whether the start of the programs may have depended on more of the seed than its parity
        and its block of `SEEDS_ALIKE` seeds.
        """
        has_ended = self.finished or self.current.failure  # That has reset the node's stream.
        return bool(has_ended) or any(host.has_drawn() for host in self.kernel.hosts)

    def adopt_seed(self, seed: int) -> None:
        """Turn a run that has just begun into that of a seed whose start is the same; see `has_drawn`."""
        self.seed = seed
        for host in self.kernel.hosts:
            host.adopt_seed(seed)

    def count_processor_seconds(self) -> float:
        """Return the real CPU time that the living processes have used, which differs from run to run."""
        hosts = self.kernel.hosts
        return sum(process.processor_seconds() for host in hosts for process in host.processes)

    def count_system_calls(self) -> int:
        """Return the number of intercepted calls in this run, a measure of its cost that repeats."""
        searches = CALLS_PER_SEARCH * self._secrets.searches
        return self.kernel.traps - self._calls_before_run + searches

    @property
    def beside(self) -> Path:
        """The folder from which the files that commands name are copied."""
        return self._beside

    @property
    def workspace(self) -> Workspace:
        """The folder of the current run."""
        assert self._place is not None
        return self._place

    def lasting_objects(self) -> list[object]:
        """Return the objects that this world refers to but that are no part of a checkpoint."""
        return [self.notices, self._inputs, self._observe, self._decoder, self._view]

    def forget_view(self) -> None:
        """Make `observe` read all nodes again, after a checkpoint was restored."""
        self._view = None

    def note_silent_ports(self) -> None:
        """Add a note for each port that refused a client and had no listener at the end of the last run."""
        for (node, port), asked in self.net.refused.items():
            host = self.kernel.hosts[node]
            client = self.names[asked]
            is_expected = host.up and self.services.standing_of(host) is Standing.MEMBER
            if is_expected and port not in host.machine.listening:
                others = ", ".join(map(str, host.machine.listening))
                last = host.last
                said = f", and said last: {last}" if last and not others else ""
                self.notices.add(
                    f"{host.name} does not listen at port {port}, where {client} asked; it listens at"
                    f" {others or 'no port'}{said}"
                )

    def diagnostics(self) -> RunDiagnostics:
        """Describe the run so far; see `SupportsDiagnostics`."""
        return RunDiagnostics(
            last_log_lines=self._last_log_lines(),
            loopback_only_listeners=[*self.net.out_of_reach],
            refused_calls=[
                RefusedCall(self.names[caller], self.names[node], port)
                for (node, port), caller in self.net.refused.items()
            ],
            listening_ports={
                host.name: sorted(host.machine.listening) for host in self.kernel.hosts if host.up
            },
            blocked_directions=sorted(self.net.blocked),
            listening_nodes=self.net.listening_nodes(self.names),
            finished_programs=[self.names[node] for node in sorted(self.finished)],
            exit_series=self._compose.list_exit_series(self.kernel.hosts) if self._compose else {},
            unfinished_programs=[
                host.name
                for host, server in zip(self.kernel.hosts, self._servers, strict=True)
                if server.ends and host.up
            ],
            replies=[reply for output in self.outputs for reply in output.replies],
            reached_assertions=dict.fromkeys(self.declared_assertions, False)
            | self.assertions.goals,
            entered_functions=dict(self.function_coverage),
            matched_patterns={
                f"{node}.{name}": value is not None
                for node, output in zip(self.names, self.outputs, strict=True)
                for name, value in output.fields.items()
            },
        )

    def _last_log_lines(self) -> dict[str, str]:
        """Return the last output line of each server that answered no client.

        If there is none, the clients and all servers that were asked are included.
        """
        clients = {node for node, output in enumerate(self.outputs) if output.journal.events}
        asked = {node for node, sender, _ in self._arrived if sender in clients}
        asked |= {node for node, _ in self.net.refused}
        heard = {sender for node, sender, empty in self._arrived if node in clients and not empty}
        return {
            self.names[node]: next(reversed(self.outputs[node].lines), "")
            for node in sorted((asked - clients - heard) or asked | clients)
        }

    def _decode_packet(self, packet: WirePacket) -> Any:
        """Decode a packet for display. A backup or a snapshot would be megabytes of hexadecimal digits."""
        said = super()._decode_packet(packet)
        data = packet.data
        is_long = len(data) > LONG_BINARY_BYTES
        return value_of(data) if is_long and said == data.hex() else said

    @contextmanager
    def batch(self) -> Iterator[object]:
        """Pin demi and its programs to one CPU core while many steps are executed, and let the garbage
        collector run seldom. It would keep looking through the remembered steps of earlier runs.
        """
        thresholds = gc.get_threshold()
        gc.set_threshold(thresholds[0] and max(thresholds[0], BATCH_ALLOCATIONS))
        try:
            with self.kernel.core:
                yield None
        finally:
            gc.set_threshold(*thresholds)

    def enabled(self) -> Sequence[Event]:
        """Return the enabled events, sorted, including the clock events that the timer policy allows."""
        events = self.events
        paused = self.paused
        if paused:
            events = without_paused_nodes(events, paused)
        if self._exchanges.arrivals:
            due = min((self._due[timer[1]] for timer in self._first_timers()), default=inf)
            events = self._exchanges.without_later(events, self.now, due)
        if not self._clocks:
            return events
        middle = bisect_left(events, _TIMERS)
        ordered = self._policy.word == "ordered"
        if middle:
            if ordered and self.now > self._timers_race_until:
                return events
            ordered = False  # `_may_fire` knows which timers may overtake the messages.
        elif self.kernel.clock.now - self._active > REST:
            self._note_unfinished_programs()
            return events
        timers = self._first_timers() if ordered else self._early_timers(middle > 0)
        if self._aside:
            until = max(self._held_until(), self._timers_race_until)
            return sorted([*events, *(timer for timer in timers if self._due[timer[1]] <= until)])
        return events[:middle] + timers + events[middle:] if timers else events

    def _note_unfinished_programs(self) -> None:
        """Add a note for each program that is meant to exit, but waits for a timer when the run is idle."""
        for node in self._clocks:
            if self._servers[node].ends and node not in self.finished and node not in self.paused:
                self.notices.add(
                    f"{self.names[node]} had not exited when a run ended after {REST // 10**9} virtual"
                    " seconds without a message or output, so what it does later is not tested; if it"
                    " only sleeps, shorten that or print a line in between"
                )

    def _held_until(self) -> float:
        """Return the time by which the longest-preempted thread must resume, ignoring paused nodes."""
        since = [self._since[event] for event in self._aside if event[1] not in self.paused]
        return min(since, default=inf) + HELD

    def _first_timers(self) -> list[Event]:
        """Return the clock events of the nodes that wake first; a faster `_may_fire` for ordered timers."""
        found: list[Event] = []
        first = inf
        for node, event in self._clocks.items():
            if (due := self._due[node]) <= first and node not in self.paused:
                found = [event] if due < first else sorted([*found, event])
                first = due
        return found

    def _early_timers(self, deliveries: bool) -> list[Event]:
        """Return the clock events that may fire under a policy that lets timers fire early."""
        armed = {
            (node, self._slot): (event[3], CLOCK, self._due[node])
            for node, event in self._clocks.items()
            if node not in self.paused
        }
        return self._may_fire(armed, deliveries)

    @property
    def now(self) -> float:
        """The virtual time in seconds."""
        return self.kernel.clock.now / 1e9

    def _seconds(self) -> float:
        """Return the virtual time in seconds, which all nodes share."""
        return self.kernel.clock.now / 1e9

    def node_time(self, node: int) -> float:
        """Return the virtual time of a node in seconds."""
        return self.now

    def record_places(self, visits: list[PlaceVisit]) -> None:
        """Append each visit of a preemption point to a list, for the rest of the run."""
        for host in self.kernel.hosts:
            host.visits = visits
            if host.holds and host.name in self.held_nodes:
                host.holds.survey = Survey()
                follow_plan(host.holds)

    def watch_functions(self) -> None:
        """Forget which functions were entered lately, and note those that are entered from now on."""
        for host in self.kernel.hosts:
            watch_node(host)

    def recent_functions(self, node: int) -> Mapping[str, bool]:
        """Return the functions that a node has entered since `watch_functions`, in order."""
        return dict(self.kernel.hosts[node].recent_functions)

    def has_stalled_thread(self, node: str) -> bool:
        """Return whether a thread or goroutine of a node is waiting for the end of a stall."""
        stalls = self.kernel.hosts[self.index[node]].stalled
        return bool(stalls) and max(stalls)[0] > self.kernel.clock.now

    def _working(self, node: int) -> list[tuple[str, int]] | None:
        """Return the calls that a node worked on in this step, for `CallTree`."""
        calls: list[tuple[str, int]] | None = self.kernel.hosts[node].work.calls()
        return calls

    def due(self, event: Event) -> float:
        """Return the virtual time at which a clock event is due, or 0 for a thread that is ready to
        resume.
        """
        return 0.0 if event[2] == TURN else self._due[event[1]]

    def overlaps(self, event: Event) -> bool:
        """Return whether an event delivers data to a server, whose handling another request could
        overtake.
        """
        if event[0] != DELIVER or not self._servers[event[1]].words:
            return False
        return self.packet(event).label not in _NO_DATA

    def workers(self, event: Event) -> int:
        """Return how many workers could accept the connection that an event opens; 0 for other events."""
        host = self.kernel.hosts[event[1]]
        if event[0] != DELIVER or not host.up:
            return 0
        return workers_of(host) if isinstance(self.packet(event).args, PendingConnection) else 0

    def late(self, node: int, seconds: float | None) -> None:
        """Resume a paused node; its clock needs no adjustment, because all processes share one."""
        self.links.wakes(node)

    def allowed(self, event: Event) -> bool:
        """Return whether an event is currently enabled."""
        events = self.enabled()
        index = bisect_left(events, event)
        return index < len(events) and events[index] == event

    def by_turns(self, interruptions: Sequence[int]) -> None:
        """For the rest of the run, preempt request handlers at each system call whose effects other
        threads can notice.

        `interruptions` limits, for each node, how many other events may come in between.
        """
        self._interruptions = [*interruptions]

    def _next_turn(self, event: Event) -> None:
        """In `by_turns` mode, arrange to preempt the request handler that an event starts or resumes at
        its next noticeable system call, unless its node has no interruptions left.

        An event that runs while another thread of the node is preempted uses up one interruption.
        """
        node = event[1]
        left = self._interruptions
        is_continuation = event in self._aside
        if left[node] and not is_continuation and any(aside[1] == node for aside in self._aside):
            left[node] -= 1
        if is_continuation or self.overlaps(event):
            if left[node]:
                self.kernel.hosts[node].stops.append(1)
            else:
                self.current.hurried = True

    def take(self, event: Event) -> Step:
        """Execute an event that is known to be enabled, with all programs pinned to one core."""
        if self.kernel.core.entered:
            return self._take(event)
        with self.kernel.core:
            return self._take(event)

    def _take(self, event: Event) -> Step:
        if event[0] != Kind.INJECT or self.label(event) != FILL:
            return self.take_one(event)
        step = self.current = self.links.step = FillStep(self, event).execute()
        if self._view is not None:
            self._view.touched = range(len(self.names))
        return step

    def watch_copies(self, values: Collection[int], wrong: CitedCall | None) -> CopyWatcher:
        """Follow some values for the rest of a run whose code is watched already."""
        assert self._code_watcher is not None
        self._copy_watcher = CopyWatcher(self, self._code_watcher, values, wrong)
        return self._copy_watcher

    def tell(self, event: Event, line: str) -> Step:
        """Give the node of an input a further line, as a part of that input's step."""
        step = self.current = self.links.step = Step(event)
        self.kernel.hosts[event[1]].stdin.out(f"{line}\n".encode())
        self.settle(event[1])
        self._hand_over_log(step)
        return step

    def take_one(self, event: Event) -> Step:  # noqa: PLR0912 - hot
        """Execute an enabled event on its node alone, while pinned to one core."""
        step = self.current = self.links.step = Step(event)
        kind, node, _, _ = event
        host = self.kernel.hosts[node]
        clock = self.kernel.clock
        if self._copy_watcher is not None:
            self._copy_watcher.begin_turn(event)
        if self._interruptions:
            self._next_turn(event)
        aimed = None
        if self._aimed:
            aimed = next((aimed for aimed in self._aimed if aimed.nodes[0] == host.name), None)
        if aimed is not None and self.overlaps(event):
            self._aimed.remove(aimed)
            host.stops.append(turns_of(aimed))
        stall = host.stall
        self.kernel.calls_of_step.clear()
        self._step_began = None if host.sleepers or host.spinning else clock.now
        if kind == DELIVER:
            self._deliver(event, host)
        elif event in self._aside:
            host.past.append((NEXT_TURN, event[3]))
            thread = self._aside.pop(event)
            self.events.remove(event)
            host.ready(thread)
            self.settle(node)
        elif kind == TIMER:
            self._fire_timer(event, host)
        else:
            host.work.begin()
            self._outside.take(event)
        self.client_faults.note_step(step)
        if self._follows_exchanges:
            self._exchanges.note(step, self.now)
        if stall is not None:
            self._end_stall(host, stall)
        self._needs_monitor(node)
        if aimed is not None or self._outside.watching:
            self._outside.refresh()
        if kind != TIMER or step.sent or self._log:
            self._active = clock.now
        self._hand_over_log(step)
        if len(step.sent) > 1:
            step.sent.sort()
        if self._copy_watcher is not None:
            self._copy_watcher.end_turn(step)
        if self._view is not None:
            self._view.update(node)
        return step

    def holds_file_lock(self, node: int) -> bool:
        """Return whether a node holds a file lock; see `SupportsFileLocks`."""
        return holds_file_lock(self.kernel.hosts[node])

    def is_contained(self, step: Step) -> bool:
        """Return whether the last step shared nothing with other nodes; see `SupportsContainment`."""
        kind, node, _, _ = step.event
        if self._step_began is None or step.armed or step.cancelled or not self.capabilities.exact:
            return False
        if self._aside or self._interruptions or self._one_machine or self._timers_race_until >= 0:
            return False
        # Each look at the clock advances it, even one that makes no system call.
        if self.kernel.clock.now - self._step_began != (_DELIVERY if kind == DELIVER else 0):
            return False
        is_inside = stays_inside(self.kernel.hosts[node], self.kernel.calls_of_step)
        return is_inside and (kind == DELIVER or not self._clocks)

    def _fire_timer(self, event: Event, host: ProcessNode) -> None:
        """Execute a node's clock event by letting time pass to its next timeout."""
        node = event[1]
        if self._timers_race_until >= 0 and self._is_overtaking(node):
            self._note_overtaking(event)
        host.work.begin()
        host.past.append(event[3])
        self._rung[node] += 1
        del self._clocks[node]
        self._advance_time(node)

    def _is_overtaking(self, node: int) -> bool:
        """Return whether firing a node's timer now would overtake a deliverable message or a preempted
        thread that is due to resume.
        """
        has_message = any(
            event[0] == DELIVER for event in without_paused_nodes(self.events, self.paused)
        )
        return has_message or self._due[node] > self._held_until()

    def _end_stall(self, host: ProcessNode, stall: Stall) -> None:
        """Clear a node's injected event-loop stall at the end of a step, and log the delay if it took
        effect.
        """
        host.stall = None
        if stall.turns_left > 0:
            return
        seconds = stall.nanoseconds / 1e9
        text = f"{host.name} loses {seconds:.3g} s between two turns of its event loop"
        self._log.append(text)
        if seconds > self._policy.horizon:
            self._condition = text

    def _deliver(self, event: Event, host: ProcessNode) -> None:
        """Deliver a message to a node, and run the node until it waits."""
        node = event[1]
        lane, packet = self.links.take(event)
        if packet.args is not None and host.up and workers_of(host) > 1:
            self.has_workers = True
        if self.client_faults.is_unanswered:
            self.client_faults.note_arrival(lane, packet)
        self._last = event, packet
        host.work.begin(packet, lane.end)
        host.past.append((event[2], packet.label, packet.data))
        self._arrived.add((node, event[2], packet.label in _NO_ANSWER))
        if event in self._exchanges.arrivals:
            self.kernel.clock.reach(int(self._exchanges.arrivals[event] * 1e9))
        self.kernel.clock.now += _DELIVERY
        self.tcp_timers.arrivals[lane] = self.kernel.clock.now
        if packet.data and host.main is not None:
            host.last_message_at = host.time.now
        if self.capabilities.exact:
            host.begin_loop_turn()  # The turn that reads this message is the first.
        host.serving = ""
        self.net.arrive(lane, packet)
        if host.up:
            host.expire(naps=True, late=NAP)
            self.settle(node)

    def _advance_time(self, node: int) -> None:
        """Advance to a node's next timeout, and on through closely following ones while nothing is visible.

        Short sleeps that end earlier are handled first, and their effects may end the step.
        """
        host = self.kernel.hosts[node]
        clock = self.kernel.clock
        step = self.current
        due = host.earliest() or 0
        naps = SHORT_SLEEPS
        until = due + SLACK
        began = clock.now
        while True:
            passed = self.kernel.pass_time(host, until, naps) if self.net.is_done else None
            if passed is not None:
                naps = passed.naps
                # The clock is armed between two rounds. After the last one, nothing may be due.
                if passed.many > passed.rests:
                    self.wakes_at(node, clock.now)
                due = (host.earliest() or 0) if passed.rings else due
            if passed is None or passed.rings:
                nap = host.first_nap() if naps else None
                naps -= bool(naps)
                clock.reach(due if nap is None else min(due, nap))
                host.expire()
            if passed is not None and passed.rests:
                self.wakes_at(node, following := host.earliest())
            else:
                following = self.settle(node)
            if step.sent or self._log or following is None:
                return
            if following > until:
                if not self._is_idle_polling(node, following, began, naps):
                    return
                if self._needs_monitor(node):
                    return
                until = following + SLACK
            due = following

    def _needs_monitor(self, node: int) -> bool:
        """Return whether a delayed Go monitor thread of an idle node must wake now; if so, schedule it."""
        host = self.kernel.hosts[node]
        if needed := time_monitors(host):
            self.wakes_at(node, host.earliest())
        return needed

    def _is_idle_polling(self, node: int, due: int, began: int, rounds_left: int) -> bool:
        """Return whether a node's next timeout is idle polling that can be merged into the current event.

        This applies after a long silence if nothing else is due first; events get longer with the
        silence.
        """
        silence = began - self._active
        interval = due - self.kernel.clock.now
        if due > began + silence // 4 or interval > POLLS[1]:
            return False
        if interval >= POLLS[0]:
            is_polling = silence >= SILENCE
        else:
            is_polling = (
                silence >= SILENT_TICKS * interval
                and rounds_left > 0
                and self._delays_something(node, interval)
            )
        if not is_polling:
            return False
        # A message or a preempted thread is pending.
        if self.events and self.events[0][0] <= TIMER:
            return False
        others = [clock for clock in self._clocks if clock != node and clock not in self.paused]
        return all(self._due[other] > (due + SLACK) / 1e9 for other in others)

    def _delays_something(self, node: int, interval: int) -> bool:
        """Return whether a node's fast ticks would keep the run from reaching something that is to come.

        If not, merging them would only make the idle end of every run longer.
        """
        if (
            self._clocks.keys() - {node}
            or self.starts_later  # The time limit of a script is to come.
            or self._servers[node].ends
            or not self._servers[node].command
        ):
            return True
        sleepers = self.kernel.hosts[node].sleepers
        return interval <= NAP and sum(not thread.nap for thread in sleepers) > 1

    def observe(self) -> ProcessView:
        """Return the view of the nodes that invariants read."""
        if self._view is None:
            self._view = ProcessView(self)
        return self._view

    def close(self) -> None:
        """Kill all processes and remove their files."""
        self.kernel.reset(0)
        if self._place is not None:
            self._place.close()
            self._place = None
