"""Decide, in the supervisor, whether a system call of a confined process may continue.

The arguments are read from the caller's memory while it waits. A hostile program could change them
afterwards from another thread; an application that merely has the wrong address does not.
"""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import os
import re
import socket
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from demi.confinement.blocked import BlockedConnection
from demi.confinement.policy import NAME_LOOKUP, Endpoint, Router, is_inside
from demi.confinement.seccomp import SERVER_CALLS
from demi.linux.calls import CALLS
from demi.linux.constants import AF_NETLINK, AT_FDCWD, AT_SYMLINK_NOFOLLOW
from demi.linux.traits import Trait

_NEVER_FOLLOW = ("lchown", "lsetxattr", "lremovexattr")
_PATH_MAX = 4096
_ADDRESS_MAX = 128
_MESSAGE_HEADER = struct.Struct("PIxxxxP")  # address, its length, and the first buffer
_MULTIPLE_MESSAGE_SIZE = 64
_MESSAGES_MAX = 1024
_DNS_PORT = 53
_DNS_HEADER_SIZE = 12
_SYSTEM_SOCKETS = re.compile(
    r"(/var)?/run/(nscd|systemd|dbus|avahi-daemon)/|/var/lib/sss/|/dev/log$"
)
"""Services that the C library tries by itself and does without. They are blocked without a report."""


@dataclass(frozen=True, slots=True)
class Call:
    """A system call of a sandboxed thread that seccomp has suspended until the supervisor allows or
    refuses it.
    """

    thread: int
    name: str
    arguments: Sequence[int]

    def signed(self, index: int) -> int:
        """Return an argument of the C type `int`."""
        return (self.arguments[index] + 2**31) % 2**32 - 2**31

    def read(self, address: int, size: int) -> bytes:
        """Read from the caller's memory. Raises OSError."""
        descriptor = os.open(f"/proc/{self.thread}/mem", os.O_RDONLY)
        try:
            return os.pread(descriptor, size, address)
        finally:
            os.close(descriptor)

    def redirect(self, port: int) -> None:
        """Replace the address of a `connect` by a port of 127.0.0.1. Raises OSError."""
        address = self.arguments[1]
        (family,) = struct.unpack("H", self.read(address, 2))
        host = bytes(4) + ipaddress.ip_address("::ffff:127.0.0.1").packed  # After the flow label
        descriptor = os.open(f"/proc/{self.thread}/mem", os.O_WRONLY)
        try:
            fields = port.to_bytes(2) + (host if family == socket.AF_INET6 else host[-4:])
            os.pwrite(descriptor, fields, address + 2)
        finally:
            os.close(descriptor)

    def resolve(self, path: str, folder: int = AT_FDCWD, *, follow: bool = True) -> str:
        """Return the real path that the caller means, relative to one of its descriptors."""
        own = f"/proc/{self.thread}"
        path = re.sub(r"^/proc/(self|thread-self)(?=/)|^/dev(?=/fd/)", own, path)
        base = f"{own}/cwd" if folder == AT_FDCWD else f"{own}/fd/{folder}"
        parent, name = os.path.split(os.path.join(base, path))
        if follow or name in ("", ".", ".."):
            return os.path.realpath(os.path.join(parent, name))
        return os.path.join(os.path.realpath(parent), name)


@dataclass(frozen=True, slots=True)
class Decision:
    """The supervisor's verdict on a suspended system call: let it run or return a given result, with any
    blocked connection to report.
    """

    error: int | None = None
    """None lets the call continue. Otherwise it returns this error, or success for 0, without effect."""
    blocked: BlockedConnection | None = None
    """What to report."""


ALLOW = Decision()


class Referee:
    """Applies a policy to the calls of the process `root` and its descendants."""

    def __init__(
        self,
        root: int,
        writable: Sequence[str],
        endpoints: Sequence[Endpoint],
        route: Router | None = None,
        only_routes: bool = False,
    ) -> None:
        """Allow the process with the pid `root` to write to `writable` and to connect to `endpoints`. The
        other arguments are those of `Policy`.
        """
        self._route = route
        self._only_routes = only_routes
        self._root = root
        self._writable = writable
        self._endpoints: set[Endpoint] = set()
        self._name_lookups: set[str] = set()
        self._own_servers: set[str] = set()
        for endpoint in endpoints:
            self.allow_endpoint(endpoint)

    def allow_endpoint(self, endpoint: Endpoint) -> None:
        """Allow connections to a server. A host name stands for all its addresses."""
        if isinstance(endpoint, str):
            self._endpoints.add(endpoint if endpoint[:1] == "@" else os.path.realpath(endpoint))
            return
        for *_, address in socket.getaddrinfo(*endpoint, type=socket.SOCK_STREAM):
            self._endpoints.add((_plain_host(str(address[0])), endpoint[1]))

    def decide(self, call: Call) -> Decision:
        """Return the answer to a call. A call whose arguments cannot be read is refused."""
        try:
            if Trait.METADATA in CALLS[call.name].traits:
                return self._decide_change(call)
            if call.name in SERVER_CALLS:
                return self._note_server(call)
            if Trait.SIGNALS in CALLS[call.name].traits:
                return self._decide_signal(call)
            return self._decide_network(call)
        except OSError, ValueError, OverflowError, struct.error:
            return Decision(errno.EACCES, BlockedConnection() if call.name == "connect" else None)

    def _note_server(self, call: Call) -> Decision:
        """Allow a `bind` or `listen`, and remember the socket as one of the confined processes' own
        servers.
        """
        descriptor = f"/proc/{call.thread}/fd/{call.signed(0)}"
        with contextlib.suppress(OSError):
            if _protocol(descriptor) != "NETLINK":
                self._own_servers.add(os.readlink(descriptor))
        return ALLOW

    def _decide_change(self, call: Call) -> Decision:
        """Allow a change of a file's metadata only inside the writable folders."""
        (named,) = CALLS[call.name].paths
        folder_index = named.folder
        path_index = named.argument
        folder = AT_FDCWD if folder_index is None else call.signed(folder_index)
        path = ""
        if path_index is not None and call.arguments[path_index]:
            path = os.fsdecode(call.read(call.arguments[path_index], _PATH_MAX).partition(b"\0")[0])
        flags = 0 if named.flags is None else call.arguments[named.flags]
        follow = call.name not in _NEVER_FOLLOW and not flags & AT_SYMLINK_NOFOLLOW
        target = call.resolve(path, folder, follow=follow)
        if any(is_inside(target, writable) for writable in self._writable):
            return ALLOW
        return Decision(errno.EPERM if os.path.lexists(target) else errno.ENOENT)

    def _decide_signal(self, call: Call) -> Decision:
        """Allow a signal only if its target is one of the confined processes."""
        target = call.signed(0)
        if call.name == "kill" and not call.signed(1):
            return ALLOW  # Signal 0 only asks whether the process exists.
        if target > 0 and not os.path.exists(f"/proc/{target}"):
            return Decision(errno.ESRCH)
        # A process group counts as inside if its leader is.
        return ALLOW if self._is_confined(abs(target)) else Decision(errno.EPERM)

    def _is_confined(self, pid: int) -> bool:
        """Return whether a process or thread is the confined root or one of its descendants."""
        try:
            pid = process_of(pid)
            while pid > 1 and pid != self._root:
                pid = parent_of(pid)
        except OSError:
            return False
        return pid == self._root

    def _decide_network(self, call: Call) -> Decision:
        """Allow a connection or datagram only to permitted endpoints and the confined processes'
        own servers.
        """
        descriptor = f"/proc/{call.thread}/fd/{call.signed(0)}"
        if call.name != "connect" and os.readlink(descriptor) in self._name_lookups:
            name = _queried_name(call)
            if self._route is not None:
                self._route(name, NAME_LOOKUP, False)
            return Decision(errno.EACCES, BlockedConnection(name))
        for raw in _addresses(call):
            (family,) = struct.unpack_from("H", raw)
            if family == AF_NETLINK or (family == socket.AF_UNSPEC and call.name == "connect"):
                continue
            endpoint = _parse_address(call, family, raw)
            if endpoint in self._endpoints:
                continue
            if (routed := self._decide_route(call, endpoint, descriptor)) is not None:
                return routed
            if self._only_routes or self._listens_inside(endpoint, descriptor):
                continue
            if isinstance(endpoint, str):
                is_routine = _SYSTEM_SOCKETS.match(endpoint)
                return Decision(
                    errno.EACCES, None if is_routine else BlockedConnection(path=endpoint)
                )
            if call.name == "connect" and _is_udp(descriptor):
                if endpoint[1] != _DNS_PORT:
                    # Nothing is sent yet. The C library does this to sort the addresses of a name.
                    return Decision(errno.EACCES)
                # The socket stays unconnected, but the query that follows shows the host name.
                self._name_lookups.add(os.readlink(descriptor))
                return Decision(0)
            return Decision(errno.EACCES, BlockedConnection(*endpoint))
        return ALLOW

    def _decide_route(self, call: Call, endpoint: Endpoint, descriptor: str) -> Decision | None:
        """Send a TCP connection where the policy's router wants it. Return None if it has no say."""
        if self._route is None or isinstance(endpoint, str):
            return None
        if call.name != "connect" or _is_udp(descriptor):
            return None
        host, port = endpoint
        if ipaddress.ip_address(host).is_unspecified:
            host = "127.0.0.1"
        if other := self._route(host, port, self._listens_inside((host, port), descriptor)):
            call.redirect(other)
            return ALLOW
        # Programs that wait for a server expect this error, and give up on others.
        is_local = ipaddress.ip_address(host).is_loopback
        is_closed = is_local and not any(_bound_sockets(endpoint, False))
        return Decision(errno.ECONNREFUSED) if is_closed else None

    def _listens_inside(self, endpoint: Endpoint, descriptor: str) -> bool:
        """Return whether the socket at an address belongs to one of the confined processes."""
        if not self._own_servers:
            return False
        if isinstance(endpoint, str):
            # The first writable folder is the private one, in which nobody else can have a socket.
            if self._writable and is_inside(endpoint, self._writable[0]):
                return True
        elif not ipaddress.ip_address(endpoint[0]).is_loopback:
            return False
        sockets = {f"socket:[{inode}]" for inode in _bound_sockets(endpoint, _is_udp(descriptor))}
        return bool(sockets) and sockets <= self._own_servers


def process_of(thread: int) -> int:
    """Return the process that a thread belongs to. Raises OSError."""
    return _status_field(thread, "Tgid")


def parent_of(pid: int) -> int:
    """Return the parent of a process. Raises OSError."""
    return _status_field(pid, "PPid")


def _status_field(pid: int, name: str) -> int:
    """Return a numeric field of `/proc/PID/status`."""
    status = Path(f"/proc/{pid}/status").read_bytes()
    return int(status.partition(f"\n{name}:".encode())[2].split()[0])


def _protocol(descriptor: str) -> str:
    """Return the protocol name of the socket at a `/proc/PID/fd` path, such as `TCP` or `NETLINK`."""
    return os.getxattr(descriptor, "system.sockprotoname").rstrip(b"\0").decode()


def _is_udp(descriptor: str) -> bool:
    """Return whether the socket at a `/proc/PID/fd` path is a UDP socket."""
    return _protocol(descriptor).startswith("UDP")


def _addresses(call: Call) -> Iterator[bytes]:
    """Yield each `struct sockaddr` that a call names."""
    if call.name == "connect":
        places = [(call.arguments[1], call.signed(2))]
    elif call.name == "sendto":
        places = [(call.arguments[4], call.signed(5))]
    else:
        count = min(call.signed(2), _MESSAGES_MAX) if call.name == "sendmmsg" else 1
        headers = (call.arguments[1] + index * _MULTIPLE_MESSAGE_SIZE for index in range(count))
        places = [
            _MESSAGE_HEADER.unpack(call.read(address, _MESSAGE_HEADER.size))[:2]
            for address in headers
        ]
    for address, size in places:
        if address and size:
            yield call.read(address, min(size, _ADDRESS_MAX))


def _parse_address(call: Call, family: int, raw: bytes) -> Endpoint:
    """Decode a `sockaddr` into a (host, port) pair or the path of a Unix socket."""
    if family == socket.AF_UNIX:
        if raw[2:3] == b"\0":
            return "@" + os.fsdecode(raw[3:].rstrip(b"\0"))
        return call.resolve(os.fsdecode(raw[2:].partition(b"\0")[0]))
    packed = raw[8:24] if family == socket.AF_INET6 else raw[4:8]
    return _plain_host(str(ipaddress.ip_address(packed))), int.from_bytes(raw[2:4], "big")


def _plain_host(host: str) -> str:
    """Normalize an IP address, turning an IPv4-mapped IPv6 address into plain IPv4."""
    address = ipaddress.ip_address(host)
    return str(getattr(address, "ipv4_mapped", None) or address)


def _bound_sockets(endpoint: Endpoint, is_udp: bool) -> Iterator[str]:
    """Yield the inode numbers of the sockets that may receive what is sent to a local address."""
    if isinstance(endpoint, str):
        for line in Path("/proc/net/unix").read_bytes().splitlines()[1:]:
            fields = os.fsdecode(line).split(None, 7)
            is_accepted = fields[5] == "03" and fields[4] != "0002"
            if fields[7:] == [endpoint] and not is_accepted:
                yield fields[6]
        return
    for table in ("udp", "udp6") if is_udp else ("tcp", "tcp6"):
        path = Path("/proc/net", table)
        for row in path.read_text("ascii").splitlines()[1:] if path.exists() else ():
            fields = row.split()
            is_listening = is_udp or fields[3] == "0A"
            if is_listening and int(fields[1].partition(":")[2], 16) == endpoint[1]:
                yield fields[9]


def _queried_name(call: Call) -> str:
    """Return the host name in the first DNS query of a `sendmsg` or `sendmmsg`."""
    buffers = _MESSAGE_HEADER.unpack(call.read(call.arguments[1], _MESSAGE_HEADER.size))[2]
    address, size = struct.unpack("PN", call.read(buffers, 16))
    question = call.read(address, min(size, 512))[_DNS_HEADER_SIZE:]
    labels = []
    while question and question[0]:
        labels.append(question[1 : 1 + question[0]].decode("ascii", "replace"))
        question = question[1 + question[0] :]
    return ".".join(labels)
