"""Note when the servers of a run receive, write, sync, serve and lose some values, and what code does it.

A server's files are searched after each of its turns. Stopping at its system calls gives the exact order
and the stacks, but is slow. So that is done only while a followed write or the wrong call is pending, at a
restart, and in a turn that runs a line which has seldom run since the write.
"""

from __future__ import annotations

import os
from collections import Counter, defaultdict, deque
from collections.abc import Collection
from contextlib import suppress
from itertools import count, islice
from typing import Any, Protocol

from demi.core.clusters import sightings as kinds
from demi.core.clusters.client_lines import OK, parse_ranges
from demi.core.clusters.evidence import CitedCall
from demi.core.clusters.operations import Call, History, list_scalars, parse_events
from demi.core.clusters.sightings import Files, Moment, Sighting, ValueLog
from demi.core.clusters.value_forms import LONGEST_FORM_BYTES, shows_value
from demi.core.events import FIRST_EXTERNAL, Event, External, Kind
from demi.core.locations import WORKLOAD_CLIENT, CodePoint
from demi.core.world import Step
from demi.faults.kinds import CRASH
from demi.faults.recognize import kind_of
from demi.interpose.processes.copies.files import (
    DiskReader,
    DiskSearch,
    DiskTooLargeError,
    File,
    shows_any,
)
from demi.interpose.processes.coverage.watcher import CodeWatcher
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.supervisor import Supervisor
from demi.interpose.processes.syscalls.basic import node_of, number
from demi.interpose.processes.syscalls.disk_calls import read_disk_call
from demi.linux.calls import numbers_of
from demi.linux.disk_calls import is_data

WITNESSES = 20
"""So many other values are looked for. A snapshot has only the latest one of each of a fill's 16 keys."""
RARE_TURNS = 3
"""After so many turns, a line is routine, and is reported only while a cited call is pending."""
BREAKPOINTS_PER_CALL = 10_000
"""While one call is pending, routine lines are reported so often at most. That takes about a second."""
MAX_BUFFER_BYTES = 16 << 20
_READS = numbers_of("read", "pread64")
_WRITES = numbers_of("write", "pwrite64")
_DELETED = " (deleted)"


class WatchedWorld(Protocol):
    """What the watcher needs of `ProcessWorld`."""

    kernel: Supervisor
    current: Step

    def packet(self, event: Event) -> Any: ...

    def external(self, event: Event) -> External: ...


class CopyWatcher:
    """Follows some values for the rest of a run.

    Attributes:
        step: The number of the current step, which its user keeps up to date.
        logs: That of each value whose write has begun.
        lines: The lines that were seen to run in each turn.
    """

    def __init__(
        self,
        world: WatchedWorld,
        code: CodeWatcher,
        values: Collection[int],
        wrong: CitedCall | None,
    ) -> None:
        self.step = 0
        self.logs: list[ValueLog] = []
        self.lines = defaultdict[int, list[CodePoint]](list)
        self._world = world
        self._code = code
        self._values = values
        self._wrong = wrong
        self._servers = {host.name: host for host in code.nodes}
        self.servers = [*self._servers]
        self._readers = {name: DiskReader() for name in self._servers}
        self._searches: dict[tuple[int, str], DiskSearch] = {}
        self._files = defaultdict[tuple[int, str], Files](Files)
        self._unseen_at_stop = defaultdict[tuple[int, str], list[int]](list)
        self._history = History()
        self._cited: list[Call] = []
        self._recent = deque[int](maxlen=WITNESSES)
        self._acknowledged = deque[int](maxlen=WITNESSES)
        self._sees_messages = False
        self._orders = count()
        self._turn = self._breakpoints_left = 0
        self._sent: dict[Event, Moment] = {}
        self._tails: dict[tuple[int, str, str], bytes] = {}
        self._hits = Counter[tuple[str, CodePoint]]()
        self._calls: dict[Thread, tuple[str, str, int]] = {}
        """For a thread in a call on a file: its kind of sighting, its description, and its buffer."""
        self._before_turn: tuple[bool, object, Any] = False, None, None
        self._turn_began: Moment | None = None
        self._failed_syncs = 0
        """The number of syncs that had failed on the current server when its files were last searched."""
        code.listener = self

    def begin_turn(self, event: Event) -> None:
        self._turn += 1
        host = self._world.kernel.hosts[event[1]]
        if host.name not in self._servers:
            return
        self._before_turn = _is_running(host), host.synced, host.on_call
        self._turn_began = self._now(host)
        self._failed_syncs = _count_failed_syncs(host)
        if event[0] == Kind.DELIVER and host.up:
            self._note_message(event, host)
        if not self.logs:
            return
        is_cited = any(not call.ended for call in self._cited)
        if is_cited or not _is_running(host):
            self._code.stop_at_calls(host)
        with_routine = is_cited and self._breakpoints_left > 0
        self._breakpoints_left -= self._code.replant(host, with_routine=with_routine)

    def end_turn(self, step: Step) -> None:
        host = self._world.kernel.hosts[step.event[1]]
        if host.name == WORKLOAD_CLIENT:
            self._note_calls(step)
        elif host.name in self._servers and self.logs:
            was_running, disk, host.on_call = self._before_turn
            if _is_running(host) and not was_running:
                assert self._turn_began is not None
                for log in self.logs:
                    log.sightings.append(Sighting(self._turn_began, kinds.STARTS))
            self._note_sends(host)
            is_external = step.event[0] >= FIRST_EXTERNAL
            fault = kind_of(self._world.external(step.event)) if is_external else None
            if host.synced is not disk and disk is not None:
                is_erased = fault is not None and not fault.loses_power
                self._look(host, kinds.STOPS, kinds.ERASURE if is_erased else kinds.POWER_LOSS)
                return
            self._look(host)
            if was_running and not _is_running(host):
                self._look(host, kinds.STOPS, kinds.CRASH if fault is CRASH else kinds.EXIT)

    def _now(self, host: ProcessNode) -> Moment:
        seconds = self._world.kernel.clock.now / 1e9
        return Moment(next(self._orders), self._turn, self.step, seconds, host.name)

    # ---- messages

    def _note_sends(self, host: ProcessNode) -> None:
        for event in self._world.current.sent:
            if event not in self._sent:
                self._sent[event] = self._now(host)

    def _note_message(self, event: Event, host: ProcessNode) -> None:
        data = self._world.packet(event).data
        peer = self._world.kernel.hosts[event[2]].name
        is_from_server = peer in self._servers
        sent = self._sent.pop(event, None)
        if is_from_server and not self._sees_messages:  # Servers pass on the latest values.
            self._sees_messages = any(shows_value(value, data) for value in islice(self._recent, 2))
        for log in self.logs if data else ():
            link = log.value, peer, host.name
            stream = self._tails.get(link, b"") + data  # Two packets may each have a part of it.
            has_value = shows_value(log.value, stream)
            self._tails[link] = b"" if has_value else stream[-LONGEST_FORM_BYTES:]
            log.sees_messages |= self._sees_messages or (has_value and is_from_server)
            if has_value or is_from_server:
                kind = kinds.GETS if has_value else kinds.HEARS
                log.sightings.append(Sighting(self._now(host), kind, peer, sent=sent))

    def _note_calls(self, step: Step) -> None:
        """Read the client's log. A call that ends at a delivery has got that message as its response."""
        response = self._sent.pop(step.event, None)
        for event in parse_events(step.log):
            if event.is_of_workload:
                call = self._history.add_event(event, self.step)
                if not call.ended:
                    self._begin_call(call)
                elif call.status == OK:
                    self._end_call(call, response)

    def _begin_call(self, call: Call) -> None:
        is_cited = CitedCall.of(call) == self._wrong
        for log in self.logs if is_cited else ():
            log.asked = self._now(self._world.kernel.hosts[self._world.current.event[1]])
        for value in _list_values(call):
            self._recent.appendleft(value)
            if value in self._values and all(log.value != value for log in self.logs):
                self._begin_log(ValueLog(value, call, sees_messages=self._sees_messages))
                is_cited = True
        if is_cited:
            self._cited.append(call)
            self._breakpoints_left = BREAKPOINTS_PER_CALL

    def _begin_log(self, log: ValueLog) -> None:
        self.logs.append(log)
        self._hits.clear()
        for name, host in self._servers.items():
            self._code.replant(host, with_routine=True)
            if not host.saves_syncs and host.synced is not None:
                # A run without a power loss has not kept track. What is synced so far lacks the value.
                host.synced.write_back(self._world.kernel.clock.now / 1e9)
            host.saves_syncs = True
            files = self._read_files(host)
            self._searches[log.value, name] = DiskSearch(log.value, [*self._acknowledged], files)

    def _end_call(self, call: Call, response: Moment | None) -> None:
        self._acknowledged.extendleft(_list_values(call))
        is_wrong = CitedCall.of(call) == self._wrong
        returned = parse_ranges(call.response) if self.logs else []
        for log in self.logs:
            has_value = any(log.value in part for part in returned)
            log.is_returned |= is_wrong and has_value
            kind = kinds.ACKNOWLEDGES if call is log.write else kinds.SERVES if has_value else ""
            if response is not None and (kind or is_wrong):
                log.sightings.append(Sighting(response, kinds.ANSWERS if is_wrong else kind))
            # What a server without peers returns after a stop must have been in its files.
            unseen = self._unseen_at_stop[log.value, response.node] if response and is_wrong else ()
            if response and any(value in part for value in unseen for part in returned):
                log.file_limit = (
                    f"demi cannot see into the files from which {response.node} restores values"
                )

    # ---- files

    def _read_files(self, host: ProcessNode) -> dict[str, File]:
        if host.synced is None or host.name not in self._readers:
            return {}
        try:
            return self._readers[host.name].read(host.synced)
        except DiskTooLargeError, OSError:
            del self._readers[host.name]
            return {}

    def _look(
        self,
        host: ProcessNode,
        kind: str = kinds.STORES,
        cause: str = "",
        thread: Thread | None = None,
    ) -> None:
        """Search the files of a server, and note a change with the call or the fault that has made it."""
        self._note_sends(host)
        found = self._read_files(host)
        if kind == kinds.STORES and self._failed_syncs < _count_failed_syncs(host):
            self._failed_syncs = _count_failed_syncs(host)
            cause = kinds.FAILED_SYNC
        for log in self.logs:
            key = log.value, host.name
            if host.name not in self._readers:
                log.file_limit = f"the files of {host.name} are too large to search"
            elif _writes_elsewhere(host):
                log.file_limit = f"{host.name} writes to a shared folder, which is not searched"
            if host.name in self._readers:
                files = self._searches[key].update(found, self._recent)
            else:
                files = self._files[key]._replace(hidden="its files")
            if kind == kinds.STOPS and len(self.servers) == 1:
                self._unseen_at_stop[key] = [
                    value
                    for value in self._searches[key].older
                    if not any(shows_any([value], file.data) for file in found.values())
                ]
            is_same = files._replace(keeps_older=False) == self._files[key]
            if kind == kinds.STOPS or not is_same:
                stack = _read_stack(thread)
                log.sightings.append(Sighting(self._now(host), kind, cause, stack, files=files))
                self._files[key] = files._replace(keeps_older=False)

    # ---- what `CodeWatcher` reports

    def note_line(self, thread: Thread, line: CodePoint) -> bool:
        host = node_of(thread)
        if not self.logs:
            return False
        self.lines[self._turn].append(line)
        self._hits[host.name, line] += 1
        is_rare = self._hits[host.name, line] < RARE_TURNS
        if is_rare:
            self._code.stop_at_calls(host, thread)
        return is_rare

    def note_call(self, thread: Thread) -> None:
        if not self.logs:
            return
        host = node_of(thread)
        begun = self._calls.pop(thread, None)
        if begun is not None and not thread.tracee.begins_call():
            self._end_file_call(thread, *begun)
        elif (call := read_disk_call(thread)) is not None:
            self._look(host)  # What has changed until now is not the work of this call.
            self._calls[thread] = kinds.STORES, str(call), 0
        elif thread.tracee.number in (*_READS, *_WRITES) and thread.tracee.begins_call():
            self._begin_transfer(thread)

    def _begin_transfer(self, thread: Thread) -> None:
        """Remember a read of a file, or a write to one that no search would find."""
        fd, buffer, *_ = thread.tracee.arguments()
        if number(fd) in thread.process.files:  # It is a socket or a pipe.
            return
        with suppress(OSError):
            path = os.readlink(f"/proc/{thread.process.pid}/fd/{number(fd)}")
            name = os.path.basename(path.removesuffix(_DELETED))
            is_read = thread.tracee.number in _READS
            if is_data(path.removesuffix(_DELETED)) and (is_read or path.endswith(_DELETED)):
                self._calls[thread] = kinds.READS if is_read else kinds.WRITES_DELETED, name, buffer

    def _end_file_call(self, thread: Thread, kind: str, other: str, buffer: int) -> None:
        host = node_of(thread)
        if kind == kinds.STORES:
            self._look(host, kind, other, thread)
        elif 0 < thread.tracee.result <= MAX_BUFFER_BYTES:
            data = thread.process.read(buffer, thread.tracee.result)
            for log in (log for log in self.logs if shows_value(log.value, data)):
                log.sightings.append(Sighting(self._now(host), kind, other, _read_stack(thread)))


def _is_running(host: ProcessNode) -> bool:
    """Return whether a server has a program. Its machine stays up when a fault point kills that program."""
    return host.up and host.main is not None


def _count_failed_syncs(host: ProcessNode) -> int:
    return int(host.synced.failed_syncs) if host.synced else 0


def _list_values(call: Call) -> list[int]:
    return [one for one in list_scalars(call.arguments) if kinds.is_distinctive(one)]


def _read_stack(thread: Thread | None) -> tuple[CodePoint, ...]:
    traps = thread.process.line_traps if thread else None
    return traps.read_stack(thread) if traps else ()


def _writes_elsewhere(host: ProcessNode) -> bool:
    """Return whether a server has opened a file for writing that does not lie on its own disk."""
    disks = tuple(f"{folder}/" for folder in host.synced.folders)
    folders = (f"{host.in_real_folder(folder)}/" for folder in host.written_folders if folder)
    return any(is_data(folder) and not folder.startswith(disks) for folder in folders)
