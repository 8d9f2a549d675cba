"""Answer reads and writes on simulated descriptors: sockets, pipes, counters, timers and output.

The variants of each call differ only in how they describe their buffers, so they share one
implementation.
"""

from __future__ import annotations

import errno
import os
import signal
import struct
from collections.abc import Sequence
from typing import Any

from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.kernel.machine_files import RandomDevice
from demi.interpose.processes.kernel.node import (
    COUNT_MAX,
    EventCounter,
    ProcessOutput,
    ProcessTimer,
)
from demi.interpose.processes.kernel.process import OpenFileDescription, Process, Thread
from demi.interpose.processes.kernel.signals import Signals
from demi.interpose.processes.syscalls import passing
from demi.interpose.processes.syscalls.basic import PASS, Handler, node_of, number
from demi.interpose.processes.syscalls.inotify import FileWatch
from demi.interpose.processes.syscalls.interfaces import Netlink
from demi.interpose.processes.syscalls.refusals import refuse
from demi.interpose.processes.syscalls.signals import read_signal
from demi.interpose.processes.syscalls.sockets import (
    Socket,
    no_socket,
    pack_address,
    read_destination,
    write_address,
)
from demi.interpose.processes.syscalls.syncs import write_file
from demi.interpose.processes.syscalls.unix import NodeUnix, find, owner_of
from demi.linux.constants import (
    MSG_DONTWAIT,
    MSG_ERRQUEUE,
    MSG_NOSIGNAL,
    MSG_OOB,
    MSG_PEEK,
    MSG_TRUNC,
    MSG_WAITALL,
    O_ACCMODE,
    SPLICE_F_NONBLOCK,
)
from demi.machine.pipes import PAGE, PipeEnd
from demi.machine.tcp import TcpSocket
from demi.machine.udp import LARGEST, UdpSocket
from demi.machine.unix import SEND_BUFFER, STREAM, Received

_WORD = struct.Struct("<Q")
_HEADER = struct.Struct(
    "<QIxxxxQQQQi"
)  # `struct msghdr`: the name, the buffers and the control data with their sizes, and the flags.
_MESSAGE = 64  # bytes of one `struct mmsghdr`
_MANY = 1024 * 1024
_LONG_WRITE_BYTES = 256 * 1024
_NOBODY = struct.pack("<3I", 0, 65534, 65534)
Buffers = Sequence[tuple[int, int]]
_WRITTEN = TcpSocket, PipeEnd, NodeUnix
_READ = *_WRITTEN, FileWatch


def _vector(process: Process, address: int, count: int) -> Buffers:
    """Read an array of `struct iovec` from a process as (address, size) pairs."""
    return [*struct.iter_unpack("<QQ", process.read(address, 16 * count))]


def _fill(process: Process, buffers: Buffers, data: bytes, skipped: int = 0) -> int:
    """Copy data into a process's buffers after their first `skipped` bytes; return the number copied."""
    done = 0
    for address, size in buffers:
        if done >= len(data):
            break
        if skipped >= size:
            skipped -= size
            continue
        process.write(address + skipped, data[done : done + size - skipped])
        done = done + size - skipped
        skipped = 0
    return min(done, len(data))


def _waits(thread: Thread, opened: OpenFileDescription, name: str) -> int | None:
    """Make a thread wait for a descriptor; return EAGAIN or a partial count once its socket timeout
    expires.
    """
    patience = opened.patience[name == "write"] if isinstance(opened, Socket) else 0
    if thread.expired and (patience or thread.blocked):
        return thread.moved or -errno.EAGAIN
    if patience and not thread.blocked:  # As in Linux, a timeout that is set later does not count.
        node = node_of(thread)
        node.sleep(thread, node.time.now + patience)
    thread.block_on(opened, name)
    return None


def _receive_from(
    thread: Thread, opened: OpenFileDescription, buffers: Buffers, flags: int
) -> tuple[int | None, Received | None]:
    """Read from a TCP socket, pipe or Unix socket into buffers; see `receive`."""
    pollable = opened.pollable
    process = thread.process
    peek = flags & MSG_PEEK != 0
    wired = isinstance(pollable, NodeSocket)
    local = not wired and isinstance(pollable, NodeUnix)
    if wired and pollable.serving:  # A thread that reads a request now works on its behalf.
        pollable.host.serving = pollable.serving
    size = -thread.moved
    for buffer in buffers:
        size += buffer[1]
    whole = local and pollable.kind != STREAM
    if not (size or whole):
        return 0, None
    found: Received | int
    if local:
        found = pollable.receive(size, peek)
    else:
        read = pollable.recv(size, peek)
        found = read if isinstance(read, int) else Received(read)
    if isinstance(found, int):
        if found != -errno.EAGAIN or not thread.may_wait(opened) or flags & MSG_DONTWAIT:
            return thread.moved or found, None
        return 0 if whole and pollable.is_over else _waits(thread, opened, "read"), None
    if wired and found.data:
        node_of(thread).work.reads(thread, pollable, opened.waits)
    if found.with_it is not None:
        thread.came += found.with_it.keep() if peek else found.with_it.sent
    done = _fill(process, buffers, found.data, thread.moved)
    if whole:
        return found.size if flags & MSG_TRUNC else done, found
    if (
        found.data
        and done < size
        and flags & (MSG_WAITALL | MSG_PEEK | MSG_DONTWAIT) == MSG_WAITALL
    ):
        thread.moved += done
        return _receive_from(thread, opened, buffers, flags)
    return thread.moved + done, found


def has_read(thread: Thread, opened: OpenFileDescription, size: int) -> None:
    """Consume `size` bytes that a thread has already read from the shared page."""
    end = opened.pollable
    if isinstance(end, PipeEnd):
        end.recv(size)
        return
    if end.serving:
        end.host.serving = end.serving
    end.recv(size)
    end.host.work.reads(thread, end, opened.waits)


def has_written(thread: Thread, opened: OpenFileDescription, data: bytes) -> None:
    """Print or send data that a thread has buffered in the shared page; there is room for all of it."""
    end = opened.pollable
    if type(end) is ProcessOutput:
        send(thread, opened, data, 0)
        return
    done = end.send(data)
    assert done == len(data)
    if not isinstance(end, PipeEnd):
        end.host.wrote(done)
        end.host.work.sends(thread, end)


def receive(  # noqa: PLR0912 - one branch for each kind of descriptor
    thread: Thread, opened: OpenFileDescription, buffers: Buffers, flags: int
) -> tuple[int | None, Any]:
    """Read from any simulated descriptor; return (the call's result or None to wait, the sender)."""
    pollable = opened.pollable
    process = thread.process
    if flags & MSG_ERRQUEUE:  # The error queue is always empty.
        return -errno.EAGAIN, None
    if isinstance(pollable, _READ):
        return _receive_from(thread, opened, buffers, flags)
    if isinstance(pollable, UdpSocket):
        found = pollable.receive(LARGEST, flags & MSG_PEEK != 0)
        if not isinstance(found, int):
            done = _fill(process, buffers, found[0])
            return len(found[0]) if flags & MSG_TRUNC else done, found[1]
        if found != -errno.EAGAIN:
            return found, None
    elif isinstance(pollable, Netlink):
        if pollable.inbox:
            data, sender = pollable.inbox[0] if flags & MSG_PEEK else pollable.inbox.popleft()
            pollable.changed()
            done = _fill(process, buffers, data)
            return len(data) if flags & MSG_TRUNC else done, sender
    elif isinstance(pollable, EventCounter):
        if pollable.value:
            value = 1 if pollable.steps else pollable.value
            pollable.value -= value
            pollable.tell()
            return _fill(process, buffers, _WORD.pack(value)), None
    elif isinstance(pollable, ProcessTimer):
        if pollable.rung:
            value = pollable.rung
            pollable.rung = 0
            pollable.changed()
            return _fill(process, buffers, _WORD.pack(value)), None
    elif isinstance(pollable, RandomDevice):
        size = min(sum(length for _, length in buffers), _MANY)
        return _fill(process, buffers, node_of(thread).random.randbytes(size)), None
    elif isinstance(pollable, Signals):
        if data := read_signal(thread, pollable):
            return _fill(process, buffers, data), None
    else:
        return -errno.EINVAL, None
    if not thread.may_wait(opened) or flags & MSG_DONTWAIT:
        return -errno.EAGAIN, None
    return _waits(thread, opened, "read"), None


def send(
    thread: Thread, opened: OpenFileDescription, data: bytes, flags: int, to: Any = None
) -> int | None:
    """Write to any simulated descriptor; return the call's result, or None if it must wait."""
    pollable = opened.pollable
    if flags & MSG_OOB:
        return refuse(thread, "urgent data (MSG_OOB)", errno.EOPNOTSUPP)
    if isinstance(pollable, _WRITTEN):
        return _send_to(thread, opened, data, flags, to, [])
    if isinstance(pollable, UdpSocket):
        size = pollable.send(data, to)
        if (on_send := node_of(thread).on_send) is not None:
            on_send(thread, None)
        return size
    if isinstance(pollable, Netlink):
        return pollable.ask(thread.process, data)
    if isinstance(pollable, EventCounter):
        more = _WORD.unpack(data[:8])[0]
        if pollable.value + more > COUNT_MAX:
            return -errno.EAGAIN
        pollable.value += more
        pollable.tell()
        return 8
    if isinstance(pollable, ProcessOutput):
        node = node_of(thread)
        node.work.prints(thread)
        node.printed(thread.process.command, pollable.stream, data)
        if node.speaks_maelstrom and node.on_send is not None:
            node.on_send(thread, None)
        return len(data)
    return len(data) if isinstance(pollable, RandomDevice) else -errno.EINVAL


def _send_to(
    thread: Thread,
    opened: OpenFileDescription,
    data: bytes,
    flags: int,
    to: Any,
    sent: list[Any],
    skipped: int = 0,
) -> int | None:
    """Write to a TCP socket, pipe or Unix socket; a blocking write continues until all is taken.

    `sent` holds descriptors to pass with the first byte. `data` lacks the first `skipped` bytes of the call.
    """
    pollable = opened.pollable
    process = thread.process
    parcel = None
    wired = isinstance(pollable, NodeSocket)
    local = not wired and isinstance(pollable, NodeUnix)
    if local:
        name = find(process, to[1]) if to is not None else None
        if to is not None and name is None:
            return -errno.ENOENT
        there: Any = pollable.names.get(name) if name is not None else pollable.peer
        if (sent or pollable.tells or (there is not None and there.tells)) and not thread.moved:
            parcel = passing.Parcel(process, sent, owner_of(process))
    rest = data[thread.moved - skipped :]
    while True:
        if local:
            done = pollable.send(rest, name, parcel)
            if done >= 0 and parcel is not None:
                parcel.keep()
                parcel = None
        else:
            done = pollable.send(rest)
        if done < 0:
            break
        if wired:
            node = node_of(thread)
            node.wrote(done)
            node.sent(thread, pollable)
        thread.moved += done
        if done == len(rest) or not thread.may_wait(opened) or flags & MSG_DONTWAIT:
            return int(thread.moved)
        rest = rest[done:]
    if done == -errno.EAGAIN and thread.may_wait(opened) and not flags & MSG_DONTWAIT:
        return _waits(thread, opened, "write")
    told = not local or pollable.kind == STREAM
    if done == -errno.EPIPE and told and not (flags & MSG_NOSIGNAL or thread.moved):
        process.signal(signal.SIGPIPE, (process.number, 0, 0), thread.tracee.tid)
    return thread.moved or done


def _send_buffers(
    thread: Thread, opened: OpenFileDescription, buffers: Buffers, flags: int, to: Any
) -> int | None:
    """Write buffers as `send` does, but read only as much of a long one as a stream can take now.

    A write that waits is made again whenever there is room, so reading all would take quadratic time.
    """
    process = thread.process
    total = sum(size for _, size in buffers)
    room = _find_most_room(opened.pollable) if total > _LONG_WRITE_BYTES else None
    if room is None or flags & MSG_OOB:
        data = b"".join([process.read(address, size) for address, size in buffers])
        return send(thread, opened, data, flags, to)
    while True:
        skipped = thread.moved
        left = total - skipped
        # A pipe divides a write by its length within a page, so that must stay the same.
        size = min(left, (room // PAGE + 2) * PAGE + left % PAGE)
        data = _read_part(process, buffers, skipped, size)
        result = _send_to(thread, opened, data, flags, to, [], skipped)
        if size == left or result != skipped + size:
            return result


def _find_most_room(pollable: object) -> int | None:
    """Return a bound on the bytes that a stream takes without waiting, or None if this is no stream."""
    if isinstance(pollable, PipeEnd):
        return pollable.pipe.pages * PAGE
    if isinstance(pollable, TcpSocket):
        return pollable.room
    if isinstance(pollable, NodeUnix) and pollable.kind == STREAM:
        return 2 * SEND_BUFFER
    return None


def _read_part(process: Process, buffers: Buffers, skipped: int, size: int) -> bytes:
    """Return `size` bytes of a process's buffers, after their first `skipped` ones."""
    parts = []
    for address, length in buffers:
        taken = min(length - skipped, size)
        if taken > 0:
            parts.append(process.read(address + skipped, taken))
            size -= taken
        skipped = max(0, skipped - length)
    return b"".join(parts)


def _open_file_of(thread: Thread, fd: int) -> OpenFileDescription | None:
    """Return the open file behind a simulated descriptor, or None for a real one."""
    return thread.process.files.get(fd & 0xFFFFFFFF)


def read(thread: Thread, fd: int, address: int, size: int, *_: int) -> int | None:
    """Emulate the `read` system call for a traced thread."""
    return _read(thread, fd, [(address, size)])


def readv(thread: Thread, fd: int, address: int, count: int, *_: int) -> int | None:
    """Emulate the `readv` system call for a traced thread."""
    return _read(thread, fd, _vector(thread.process, address, count))


def _read(thread: Thread, fd: int, buffers: Buffers) -> int | None:
    """Read from a simulated descriptor into buffers, or pass a real one to the kernel."""
    opened = _open_file_of(thread, fd)
    if opened is None:
        return PASS
    if opened.flags & O_ACCMODE == os.O_WRONLY:
        return -errno.EBADF
    return receive(thread, opened, buffers, 0)[0]


def write(thread: Thread, fd: int, address: int, size: int, *_: int) -> int | None:
    """Emulate the `write` system call for a traced thread."""
    return _write(thread, fd, [(address, size)])


def writev(thread: Thread, fd: int, address: int, count: int, *_: int) -> int | None:
    """Emulate the `writev` system call for a traced thread."""
    return _write(thread, fd, _vector(thread.process, address, count))


def _write(thread: Thread, fd: int, buffers: Buffers) -> int | None:
    """Write buffers to a simulated descriptor, or pass a real one to the kernel."""
    opened = _open_file_of(thread, fd)
    if opened is None:
        return write_file(thread, fd)
    if opened.flags & O_ACCMODE == os.O_RDONLY:
        return -errno.EBADF
    return _send_buffers(thread, opened, buffers, 0, None)


def recvfrom(
    thread: Thread, fd: int, address: int, size: int, flags: int, name: int, name_size: int
) -> int | None:
    """Emulate the `recvfrom` system call for a traced thread."""
    opened = _open_file_of(thread, fd)
    if not isinstance(opened, Socket):
        return no_socket(thread, fd)
    result, sender = receive(thread, opened, [(address, size)], flags)
    if name and result is not None and result >= 0:
        write_address(thread.process, name, name_size, opened.form, _named(sender))
    return result


def _named(sender: Any) -> Any:
    """Return a sender's address for `recvfrom`, or None for an unnamed Unix socket."""
    if isinstance(sender, Received):
        return ("", sender.src.local) if sender.src is not None and sender.src.local else None
    return sender


def sendto(
    thread: Thread, fd: int, address: int, size: int, flags: int, name: int, name_size: int
) -> int | None:
    """Emulate the `sendto` system call for a traced thread."""
    opened = _open_file_of(thread, fd)
    if not isinstance(opened, Socket):
        return no_socket(thread, fd)
    to = read_destination(thread, name, name_size)[1] if name else None
    return _send_buffers(thread, opened, [(address, size)], flags, to)


def recvmsg(thread: Thread, fd: int, header_address: int, flags: int, *_: int) -> int | None:
    """Answer `recvmsg`, including passed descriptors and credentials."""
    opened = _open_file_of(thread, fd)
    process = thread.process
    if not isinstance(opened, Socket):
        return no_socket(thread, fd)
    name, _, vector, count, control, room, _ = _HEADER.unpack(
        process.read(header_address, _HEADER.size)
    )
    buffers = _vector(process, vector, count)
    cut = 0
    if isinstance(opened.pollable, UdpSocket) and opened.pollable.buffer:
        cut = MSG_TRUNC if len(opened.pollable.buffer[0][0]) > sum([n for _, n in buffers]) else 0
    result, sender = receive(thread, opened, buffers, flags)
    if result is None or result < 0:
        return result
    size = 0
    named = _named(sender)
    if name and named is not None:
        address = pack_address(opened.form, named)
        process.write(name, address[: process.word(header_address + 8)])
        size = len(address)
    process.put(header_address + 8, size)
    who = b""
    used = 0
    if isinstance(sender, Received) and isinstance(opened.pollable, NodeUnix):
        if opened.pollable.tells:
            who = sender.with_it.owner if sender.with_it is not None else _NOBODY
        cut = MSG_TRUNC if sender.size > len(sender.data) else 0
    if thread.came or who:
        used, lost = passing.receive(thread, control, room, flags, who)
        cut |= lost
    process.put(header_address + 40, used, 8)
    process.put(header_address + 48, cut)
    return result


def sendmsg(thread: Thread, fd: int, address: int, flags: int, *_: int) -> int | None:
    """Answer `sendmsg`, including passed descriptors."""
    opened = _open_file_of(thread, fd)
    process = thread.process
    if not isinstance(opened, Socket):
        return no_socket(thread, fd)
    name, size, vector, count, control, room, _ = _HEADER.unpack(
        process.read(address, _HEADER.size)
    )
    to = read_destination(thread, name, size)[1] if name else None
    buffers = _vector(process, vector, count)
    if not isinstance(opened.pollable, NodeUnix):
        return _send_buffers(thread, opened, buffers, flags, to)
    data = b"".join([process.read(where, size) for where, size in buffers])
    try:
        sent = passing.sent_with(process, control, room) if control and room else []
    except OSError as error:
        return -int(error.errno or errno.EBADF)
    return _send_to(thread, opened, data, flags, to, sent)


def recvmmsg(thread: Thread, fd: int, address: int, count: int, flags: int, *_: int) -> int | None:
    """Emulate the `recvmmsg` system call for a traced thread."""
    return _for_each_message(thread, recvmsg, fd, address, count, flags)


def sendmmsg(thread: Thread, fd: int, address: int, count: int, flags: int, *_: int) -> int | None:
    """Emulate the `sendmmsg` system call for a traced thread."""
    return _for_each_message(thread, sendmsg, fd, address, count, flags)


def _for_each_message(
    thread: Thread, handler: Any, fd: int, address: int, count: int, flags: int
) -> int | None:
    """Apply the handler `handler` to each message of an array, until one fails or would block."""
    for done in range(number(count)):
        result = handler(
            thread, fd, address + done * _MESSAGE, flags | (MSG_DONTWAIT if done else 0)
        )
        if result is None or result < 0:
            return done or result
        thread.process.put(address + done * _MESSAGE + 56, result)
        thread.moved = 0
    return number(count)


def sendfile(thread: Thread, out: int, source: int, offset: int, size: int, *_: int) -> int | None:
    """Answer `sendfile` from a real file to a simulated descriptor; other mixes fail with EINVAL."""
    to = _open_file_of(thread, out)
    process = thread.process
    tracee = thread.tracee
    if to is None and _open_file_of(thread, source) is None:
        return write_file(thread, out)
    if to is None or _open_file_of(thread, source) is not None:
        return -errno.EINVAL
    if offset:
        position = int.from_bytes(process.read(offset, 8), "little", signed=True)
    else:
        position = tracee.make("lseek", source, 0, os.SEEK_CUR)
    if position < 0:
        return -errno.EINVAL if offset else position
    file = os.open(f"/proc/{process.pid}/fd/{number(source)}", os.O_RDONLY)
    try:
        data = os.pread(file, min(size, _MANY), position)
    finally:
        os.close(file)
    result = send(thread, to, data, 0) if data else 0
    if result is None or result <= 0:
        return result
    if offset:
        process.put(offset, position + result, 8)
    else:
        tracee.make("lseek", source, position + result, os.SEEK_SET)
    return result


def splice(
    thread: Thread, source: int, source_at: int, out: int, out_at: int, size: int, flags: int
) -> int | None:
    """Answer `splice` where at least one descriptor is simulated; data is consumed only once written."""
    reads = _open_file_of(thread, source)
    writes = _open_file_of(thread, out)
    if reads is None and writes is None:
        return PASS
    if reads is None:
        return sendfile(thread, out, source, source_at, size)
    pollable = reads.pollable
    if not isinstance(pollable, PipeEnd | NodeUnix | TcpSocket):
        return -errno.EINVAL
    if (
        writes is not None
        and not isinstance(pollable, PipeEnd)
        and not isinstance(writes.pollable, PipeEnd)
    ):
        return -errno.EINVAL
    data = pollable.recv(min(size, _MANY), True)
    if isinstance(data, int):
        if data != -errno.EAGAIN or flags & SPLICE_F_NONBLOCK or not thread.may_wait(reads):
            return data
        return _waits(thread, reads, "read")
    if not data:
        return 0
    done = _to_file(thread, data, out, out_at) if writes is None else send(thread, writes, data, 0)
    if done is not None and done > 0:
        pollable.recv(done)
    return done


def _to_file(thread: Thread, data: bytes, out: int, offset: int) -> int:
    """Write data to a process's real file, at the offset stored at `offset` or else at its position."""
    process = thread.process
    tracee = thread.tracee
    if offset:
        position = int.from_bytes(process.read(offset, 8), "little", signed=True)
    else:
        position = tracee.make("lseek", out, 0, os.SEEK_CUR)
    if position < 0:
        return -errno.EINVAL if offset else position
    file = os.open(f"/proc/{process.pid}/fd/{number(out)}", os.O_WRONLY)
    try:
        done = os.pwrite(file, data, position)
    finally:
        os.close(file)
    if offset:
        process.put(offset, position + done, 8)
    else:
        tracee.make("lseek", out, position + done, os.SEEK_SET)
    return done


HANDLERS: dict[str, Handler] = {
    "read": read,
    "readv": readv,
    "write": write,
    "writev": writev,
    "recvfrom": recvfrom,
    "sendto": sendto,
    "recvmsg": recvmsg,
    "sendmsg": sendmsg,
    "recvmmsg": recvmmsg,
    "sendmmsg": sendmmsg,
    "sendfile": sendfile,
    "splice": splice,
}
