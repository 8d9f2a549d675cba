"""Answer the calls that create, bind, connect and configure sockets, and convert their addresses.

Connections between nodes belong to the network that all runtimes share; a `Socket` here keeps only what
its program has set. `transfer.py` handles reading and writing.
"""

from __future__ import annotations

import errno
import ipaddress
import os
import struct
from functools import lru_cache
from typing import Any

from demi.interpose.network.echo import ECHO_PORT, IPPROTO_ICMP
from demi.interpose.network.nodes import EchoSocket
from demi.interpose.processes.kernel.process import OpenFileDescription, Process, Thread
from demi.interpose.processes.syscalls import unix
from demi.interpose.processes.syscalls.basic import Handler, node_of, number
from demi.interpose.processes.syscalls.host_lookups import is_for_nscd
from demi.interpose.processes.syscalls.interfaces import Netlink
from demi.interpose.processes.syscalls.numbers import give
from demi.interpose.processes.syscalls.refusals import refuse_option, refuse_socket
from demi.interpose.processes.syscalls.unix import NodeUnix, owner_of, path_of
from demi.linux.constants import (
    AF_INET,
    AF_INET6,
    AF_NETLINK,
    AF_UNIX,
    IPPROTO_IPV6,
    IPPROTO_TCP,
    IPV6_V6ONLY,
    O_NONBLOCK,
    O_RDWR,
    SHUT_RD,
    SHUT_RDWR,
    SHUT_WR,
    SO_ACCEPTCONN,
    SO_BROADCAST,
    SO_DOMAIN,
    SO_ERROR,
    SO_KEEPALIVE,
    SO_LINGER,
    SO_PASSCRED,
    SO_PEERCRED,
    SO_PROTOCOL,
    SO_RCVBUF,
    SO_RCVTIMEO_NEW,
    SO_RCVTIMEO_OLD,
    SO_REUSEADDR,
    SO_REUSEPORT,
    SO_SNDBUF,
    SO_SNDTIMEO_NEW,
    SO_SNDTIMEO_OLD,
    SO_TYPE,
    SOCK_DGRAM,
    SOCK_RAW,
    SOCK_SEQPACKET,
    SOCK_STREAM,
    SOCK_TYPE_MASK,
    SOL_SOCKET,
    TCP_CORK,
    TCP_KEEPCNT,
    TCP_KEEPIDLE,
    TCP_KEEPINTVL,
    TCP_NODELAY,
    TCP_USER_TIMEOUT,
)
from demi.machine.tcp import CLOSED, FRESH, LISTEN, SYN_SENT, TcpSocket
from demi.machine.udp import UdpSocket

MAPPED = AF_INET6 | 1 << 16  # IPv4-mapped IPv6 addresses (RFC 4291, 2.5.5.2)
_MAPPED = b"\0" * 10 + b"\xff\xff"
_EVERYWHERE = ("::", "0.0.0.0")
_HERE = ("::1", "127.0.0.1")
_KNOWN = 1024  # the size of the caches of converted addresses
# The IPv4 equivalents of the IPv6 wildcard and loopback addresses.
_SHORT = dict((_EVERYWHERE, _HERE))


def read_address(process: Process, address: int, size: int) -> tuple[int, Any]:
    """Read a `sockaddr` from a process as (family, (host, port)); a Unix socket's port is its path."""
    return _unpack_address(process.read(address, number(size)))


@lru_cache(_KNOWN)
def _unpack_address(data: bytes) -> tuple[int, Any]:
    """Decode a `sockaddr` into (family, (host, port))."""
    family = int.from_bytes(data[:2], "little")
    if family == AF_UNIX:
        path = data[2:]
        path = path if path[:1] == b"\0" else path.partition(b"\0")[0]
        return family, ("localhost", os.fsdecode(path))
    port = int.from_bytes(data[2:4], "big")
    if family == AF_INET:
        return family, (str(ipaddress.IPv4Address(data[4:8])), port)
    if family == AF_INET6:
        host = data[8:24]
        if host.startswith(_MAPPED):
            return MAPPED, (str(ipaddress.IPv4Address(host[12:])), port)
        name = str(ipaddress.IPv6Address(host))
        return family, (_SHORT.get(name, name), port)
    return family, ("", 0)


def read_destination(thread: Thread, address: int, size: int) -> tuple[int, Any]:
    """Like `read_address`, but a workload's client follows a server that has moved.

    Its operations were given addresses, which stand for the names that a real client would resolve again.
    """
    family, name = read_address(thread.process, address, size)
    node = node_of(thread)
    if node.runs_workload and (moved := node.network.kernel.former_addresses.get(name[0])):
        return family, (moved.address, name[1])
    return family, name


def pack_address(family: int, name: Any) -> bytes:
    """Encode a (host, port) address of a family as a `sockaddr`."""
    host, port = name
    if family == AF_UNIX:
        return struct.pack("<H", AF_UNIX) + (
            os.fsencode(path_of(port)) if isinstance(port, str) else b""
        )
    port = port if isinstance(port, int) else 0
    if family == AF_NETLINK:
        return struct.pack("<HxxII", AF_NETLINK, port, 0)
    before, behind = _around_port(family, host)
    return before + (port % ECHO_PORT).to_bytes(2, "big") + behind


@lru_cache(_KNOWN)
def _around_port(family: int, host: str) -> tuple[bytes, bytes]:
    """Return the bytes of an IPv4 or IPv6 `sockaddr` before and after its port."""
    if family in (AF_INET6, MAPPED):
        host = _EVERYWHERE[0] if host in ("", *_EVERYWHERE) else host
        host = _HERE[0] if host == _HERE[1] and family == AF_INET6 else host
        if ":" in host:
            inner = ipaddress.IPv6Address(host).packed
        else:
            inner = _MAPPED + ipaddress.IPv4Address(host).packed
        return struct.pack("<H", AF_INET6), bytes(4) + inner + bytes(4)
    host = _EVERYWHERE[1] if host in ("", *_EVERYWHERE) else _HERE[1] if host == _HERE[0] else host
    return struct.pack("<H", AF_INET), ipaddress.IPv4Address(host).packed + bytes(8)


def write_address(process: Process, address: int, size_at: int, family: int, name: Any) -> None:
    """Write an address and its size to a call's output arguments, if given; None writes an empty one."""
    if address and size_at:
        data = pack_address(family, name) if name is not None else b""
        process.write(address, data[: process.word(size_at)])
        process.put(size_at, len(data))


_MAX_REFUSALS = 100
_RETRY_GAP_NS = 1_000_000
_REFUSAL_NS = 100_000_000
"""After so many refused connections that are at most so far apart, each further one takes so long."""
_ONLY_IPV6 = (IPPROTO_IPV6, IPV6_V6ONLY)
_LINGER = (SOL_SOCKET, SO_LINGER)
_SWITCHES = {
    _ONLY_IPV6,
    *((SOL_SOCKET, option) for option in (SO_REUSEADDR, SO_BROADCAST, SO_KEEPALIVE, SO_REUSEPORT)),
    *((IPPROTO_TCP, option) for option in (TCP_NODELAY, TCP_CORK)),
}
"""Options that read as 0 or 1, whatever number was set."""
_REUSE = (SOL_SOCKET, SO_REUSEADDR)
_SHARE = (SOL_SOCKET, SO_REUSEPORT)
_INHERITED = (
    (SOL_SOCKET, SO_KEEPALIVE),
    *(
        (IPPROTO_TCP, option)
        for option in (TCP_KEEPIDLE, TCP_KEEPINTVL, TCP_KEEPCNT, TCP_USER_TIMEOUT)
    ),
)
"""The options that an accepted socket takes from its listener."""
_SO_RCVTIMEO = SO_RCVTIMEO_OLD, SO_RCVTIMEO_NEW
_SO_SNDTIMEO = SO_SNDTIMEO_OLD, SO_SNDTIMEO_NEW
_PASS_CREDENTIALS = SOL_SOCKET, SO_PASSCRED
_BUFFER = 212_992  # Linux's default size of a socket buffer


class Socket(OpenFileDescription):
    """An open socket of a process.

    Attributes:
        family: Its address family.
        kind: Its socket type.
        form: The family in which its program writes addresses, which may be IPv4-mapped IPv6.
        options: The options that the program has set.
        patience: Its receive and send timeouts in nanoseconds (SO_RCVTIMEO, SO_SNDTIMEO); 0 means none.
    """

    __slots__ = ("family", "form", "kind", "options", "patience")

    def __init__(self, pollable: Any, flags: int, family: int, kind: int) -> None:
        """Wrap a simulated socket with its address family, socket type and non-blocking flag."""
        super().__init__(pollable, O_RDWR | flags & O_NONBLOCK)
        self.family = self.form = family
        self.kind = kind
        self.patience = [0, 0]
        self.options: dict[tuple[int, int], bytes] = {}

    def writes(self, family: int) -> None:
        """Note the family of an address that the program passed, so that replies use the same form."""
        if family and self.family == AF_INET6:
            self.form = MAPPED if family == AF_INET else family


def found(thread: Thread, fd: int) -> Socket | None:
    """Return the socket behind a descriptor, or None."""
    opened = thread.process.files.get(number(fd))
    return opened if isinstance(opened, Socket) else None


def no_socket(thread: Thread, fd: int) -> int:
    """Return -ENOTSOCK for an open descriptor that is not a socket, or -EBADF for a closed one."""
    process = thread.process
    fd = number(fd)
    there = fd in process.files or os.path.lexists(f"/proc/{process.pid}/fd/{fd}")
    return -errno.ENOTSOCK if there else -errno.EBADF


def network(thread: Thread) -> Any:
    """Return the network that the thread's node is connected to."""
    return node_of(thread).network


def socket(thread: Thread, family: int, kind: int, protocol: int, *_: int) -> int:
    """Answer `socket` with a simulated TCP, UDP, Unix or netlink socket."""
    plain = kind & SOCK_TYPE_MASK
    if family == AF_NETLINK and not protocol:  # Only NETLINK_ROUTE is simulated.
        netlink = Socket(Netlink(node_of(thread)), kind, family, SOCK_DGRAM)
        return give(thread, netlink, kind)
    is_echo = (family, protocol) == (AF_INET, IPPROTO_ICMP) and plain in (SOCK_DGRAM, SOCK_RAW)
    if (
        is_echo and thread.process.root is not None
    ):  # A container may ping, whatever the host allows.
        echo = EchoSocket(node_of(thread), network(thread), is_raw=plain == SOCK_RAW)
        return give(thread, Socket(echo, kind, family, SOCK_DGRAM), kind)
    if code := refuse_socket(thread, family, plain, protocol):
        return code
    node = node_of(thread)
    if family == AF_UNIX and is_for_nscd(thread, kind):
        return -errno.EAFNOSUPPORT
    pollable: Any
    if family == AF_UNIX:
        pollable = NodeUnix(node, plain, owner_of(thread.process))
    elif plain == SOCK_DGRAM:
        pollable = network(thread).datagrams(node)
    else:
        pollable = network(thread).stream(node)
    opened = Socket(pollable, kind, family, plain)
    return give(thread, opened, kind)


def socketpair(thread: Thread, family: int, kind: int, protocol: int, address: int, *_: int) -> int:
    """Answer `socketpair` with two connected simulated Unix sockets."""
    process = thread.process
    node = node_of(thread)
    plain = kind & SOCK_TYPE_MASK
    if family != AF_UNIX:
        return -errno.EOPNOTSUPP if family in (AF_INET, AF_INET6) else -errno.EAFNOSUPPORT
    if plain not in (SOCK_STREAM, SOCK_DGRAM, SOCK_SEQPACKET):
        return -errno.ESOCKTNOSUPPORT
    owner = owner_of(process)
    ends = NodeUnix(node, plain, owner), NodeUnix(node, plain, owner)
    ends[0].pairs(ends[1])
    for index, end in enumerate(ends):
        opened = Socket(end, kind, family, plain)
        fd = give(thread, opened, kind)
        process.put(address + 4 * index, fd)
    return 0


def bind(thread: Thread, fd: int, address: int, size: int, *_: int) -> int:
    """Emulate the `bind` system call for a traced thread."""
    opened = found(thread, fd)
    if opened is None:
        return no_socket(thread, fd)
    if isinstance(opened.pollable, Netlink):
        opened.pollable.local = ("", thread.process.number)
        return 0
    family, (host, wanted) = read_address(thread.process, address, size)
    if isinstance(opened.pollable, NodeUnix):
        return unix.bind(thread, opened.pollable, wanted) if family == AF_UNIX else -errno.EINVAL
    opened.writes(family)
    _seen_by_others(thread)
    code: int = opened.pollable.bind((host, wanted))
    return code


def _seen_by_others(thread: Thread) -> None:
    """Mark the step as affecting all nodes, because it changes whether their connections succeed."""
    network(thread).net.step.wide = True


def listen(thread: Thread, fd: int, *_: int) -> int:
    """Emulate the `listen` system call for a traced thread."""
    opened = found(thread, fd)
    if opened is None:
        return no_socket(thread, fd)
    if isinstance(opened.pollable, NodeUnix):
        opened.pollable.owner = owner_of(thread.process)
        return opened.pollable.listen()
    if not isinstance(opened.pollable, TcpSocket):
        return -errno.EOPNOTSUPP
    _seen_by_others(thread)
    return opened.pollable.listen()


def accept(
    thread: Thread, fd: int, address: int, size_at: int, flags: int = 0, *_: int
) -> int | None:
    """Answer `accept4` with a waiting connection, or make the thread wait for one."""
    opened = found(thread, fd)
    if opened is None or not isinstance(opened.pollable, NodeUnix | TcpSocket):
        return no_socket(thread, fd) if opened is None else -errno.EOPNOTSUPP
    listener = opened.pollable
    made = listener.accept()
    if made == -errno.EAGAIN and thread.may_wait(opened):
        if isinstance(listener, NodeUnix) and listener.is_over:
            return -errno.EINVAL
        thread.block_on(opened, "accept")
        return None
    if isinstance(made, int):
        return made
    name = ("", made.remote) if isinstance(listener, NodeUnix) else made.remote
    write_address(thread.process, address, size_at, opened.form, name)
    socket = Socket(made, flags, opened.family, opened.kind)
    socket.options = {key: opened.options[key] for key in _INHERITED if key in opened.options}
    return give(thread, socket, flags)


def accept_plain(thread: Thread, fd: int, address: int, size_at: int, *_: int) -> int | None:
    """Emulate the `accept` system call for a traced thread."""
    return accept(thread, fd, address, size_at)


def connect(thread: Thread, fd: int, pointer: int, size: int, *_: int) -> int | None:
    """Answer `connect` for TCP, UDP and Unix sockets."""
    opened = found(thread, fd)
    if opened is None:
        return no_socket(thread, fd)
    family, address = read_destination(thread, pointer, size)
    end: Any = opened.pollable
    if isinstance(end, NodeUnix):
        return unix.connect(thread, end, address[1]) if family == AF_UNIX else -errno.EINVAL
    opened.writes(family)
    if isinstance(end, UdpSocket):
        return end.connect(address) if family else end.disconnect()
    return _connect(thread, opened, end, address) if isinstance(end, TcpSocket) else 0


def _connect(thread: Thread, opened: Socket, end: Any, address: Any) -> int | None:
    """Start a TCP connection or check its outcome; return None if the thread must wait."""
    is_new = end.phase == FRESH
    if is_new and _waits_after_refusals(thread):
        return None
    if end.state != SYN_SENT:
        node_of(thread).work.sends(thread, end)
    if node_of(thread).network.named(node_of(thread), address[0]) is None:
        node_of(thread).unreachable[f"{address[0]}:{address[1]}"] = None
    code: int = end.connect(address)
    if is_new and end.state == CLOSED:
        thread.refusals, thread.refused = thread.refusals + 1, node_of(thread).time.now
        _report_unreached(thread, address)
    elif code == -errno.ETIMEDOUT:
        _report_unreached(thread, address)
    asks = thread.may_wait(opened)
    if code in (-errno.EINPROGRESS, -errno.EALREADY) and asks and end.state != SYN_SENT:
        code = end.connect(address)
    if code not in (-errno.EINPROGRESS, -errno.EALREADY) or not thread.may_wait(opened):
        thread.name = ""
        return code
    thread.block_on(opened, "connect")
    return None


def note_closing(thread: Thread, fd: int) -> None:
    """Report a connection that its program gives up before the peer has answered."""
    opened = found(thread, fd)
    end = opened.pollable if opened else None
    if isinstance(end, TcpSocket) and end.state == SYN_SENT and end.remote:
        _report_unreached(thread, end.remote)


def _report_unreached(thread: Thread, address: Any) -> None:
    """Tell a recording that a thread could not connect to another node."""
    node = node_of(thread)
    if node.on_refusal is not None:
        peer = node.network.named(node, address[0])
        if peer not in (None, node):
            node.on_refusal(thread, peer.index)


def _waits_after_refusals(thread: Thread) -> bool:
    """Put a thread to sleep that keeps retrying a refused connection at once, and return whether it sleeps.

    A refusal takes no virtual time, so without that its peer would never restart.
    """
    node = node_of(thread)
    if thread.expired:
        return False
    if thread.deadline is None and node.time.now - thread.refused > _RETRY_GAP_NS:
        thread.refusals = 0
    if thread.refusals < _MAX_REFUSALS:
        return False
    node.sleep(thread, node.time.now + _REFUSAL_NS)
    thread.name = "connect"
    return True


def getsockname(thread: Thread, fd: int, address: int, size_at: int, *_: int) -> int:
    """Emulate the `getsockname` system call for a traced thread."""
    opened = found(thread, fd)
    if opened is None:
        return no_socket(thread, fd)
    pollable = opened.pollable
    name = ("", pollable.local) if isinstance(pollable, NodeUnix) else pollable.local
    write_address(thread.process, address, size_at, opened.form, name)
    return 0


def getpeername(thread: Thread, fd: int, address: int, size_at: int, *_: int) -> int:
    """Emulate the `getpeername` system call for a traced thread."""
    opened = found(thread, fd)
    if opened is None:
        return no_socket(thread, fd)
    pollable = opened.pollable
    if isinstance(pollable, Netlink) or not pollable.connected:
        return -errno.ENOTCONN
    name = ("", pollable.remote) if isinstance(pollable, NodeUnix) else pollable.remote
    write_address(thread.process, address, size_at, opened.form, name)
    return 0


def shutdown(thread: Thread, fd: int, how: int, *_: int) -> int:
    """Emulate the `shutdown` system call for a traced thread."""
    opened = found(thread, fd)
    if opened is None:
        return no_socket(thread, fd)
    if isinstance(opened.pollable, Netlink):
        return -errno.EOPNOTSUPP
    if how not in (SHUT_RD, SHUT_WR, SHUT_RDWR):
        return -errno.EINVAL
    code: int = opened.pollable.shutdown(how + 1)
    return code


def _has_level(opened: Socket, level: int) -> bool:
    """Return whether a socket has the protocol to which a level of options belongs."""
    if opened.family == AF_UNIX:
        return level == SOL_SOCKET
    if level == IPPROTO_IPV6:
        return opened.family != AF_INET
    return level != IPPROTO_TCP or opened.kind != SOCK_DGRAM


def _check_option(opened: Socket, level: int, option: int, value: bytes) -> int:
    """Return the error with which Linux refuses to set an option, or 0."""
    if not _has_level(opened, level):
        return -errno.EOPNOTSUPP if opened.family == AF_UNIX else -errno.ENOPROTOOPT
    is_too_late = (level, option) == _ONLY_IPV6 and opened.pollable.local[1]
    return -errno.EINVAL if is_too_late or ((level, option) in _SWITCHES and len(value) < 4) else 0


def setsockopt(
    thread: Thread, fd: int, level: int, option: int, address: int, size: int, *_: int
) -> int:
    """Answer `setsockopt`: store the option, apply it if it has an effect, or refuse it."""
    opened = found(thread, fd)
    if opened is None:
        return no_socket(thread, fd)
    value = thread.process.read(address, number(size))
    if code := refuse_option(thread, level, option, any(value)):
        return code
    if code := _check_option(opened, level, option, value):
        return code
    if (level, option) in _SWITCHES:
        value = int(any(value[:4])).to_bytes(4, "little")
    opened.options[level, option] = value
    if level == SOL_SOCKET and option in _SO_RCVTIMEO + _SO_SNDTIMEO and len(value) >= 16:
        seconds, micro = struct.unpack("qq", value[:16])
        opened.patience[option in _SO_SNDTIMEO] = (seconds * 1_000_000 + micro) * 1000
    if (level, option) == _PASS_CREDENTIALS and isinstance(opened.pollable, NodeUnix):
        opened.pollable.tells = any(value)
    pollable = opened.pollable
    if isinstance(pollable, TcpSocket | UdpSocket) and (level, option) == _REUSE:
        pollable.reuse = any(value)
    elif isinstance(pollable, TcpSocket | UdpSocket) and (level, option) == _SHARE:
        pollable.shares = any(value)
    elif isinstance(pollable, TcpSocket | UdpSocket) and (level, option) == _ONLY_IPV6:
        pollable.apart = any(value)
    elif isinstance(pollable, TcpSocket) and (level, option) == _LINGER and len(value) >= 8:
        on, seconds = struct.unpack("ii", value[:8])
        pollable.abrupt = bool(on) and not seconds
    return 0


def getsockopt(
    thread: Thread, fd: int, level: int, option: int, address: int, size_at: int, *_: int
) -> int:
    """Answer `getsockopt` from the stored options and the socket's state."""
    opened = found(thread, fd)
    if opened is None:
        return no_socket(thread, fd)
    if not _has_level(opened, level):
        return -errno.ENOPROTOOPT if opened.family == AF_INET6 else -errno.EOPNOTSUPP
    value = opened.options.get((level, option), bytes(4))
    if level == SOL_SOCKET:
        known = {
            SO_TYPE: opened.kind,
            SO_SNDBUF: _BUFFER,
            SO_RCVBUF: _BUFFER,
            SO_DOMAIN: opened.family,
            SO_ACCEPTCONN: int(getattr(opened.pollable, "state", 0) == LISTEN),
            SO_PROTOCOL: 0 if opened.family == AF_UNIX else 17 if opened.kind == SOCK_DGRAM else 6,
        }
        if option == SO_ERROR:
            value = int(opened.pollable.blame() if opened.pollable.error else 0).to_bytes(
                4, "little"
            )
        elif option == SO_PEERCRED:
            peer = getattr(opened.pollable, "peer", None)
            value = getattr(peer, "owner", struct.pack("<Iii", 0, -1, -1))
        elif option in known:
            value = known[option].to_bytes(4, "little")
    value = value[: thread.process.word(size_at)]
    thread.process.write(address, value)
    thread.process.put(size_at, len(value))
    return 0


HANDLERS: dict[str, Handler] = {
    "socket": socket,
    "socketpair": socketpair,
    "bind": bind,
    "listen": listen,
    "accept": accept_plain,
    "accept4": accept,
    "connect": connect,
    "getsockname": getsockname,
    "getpeername": getpeername,
    "shutdown": shutdown,
    "setsockopt": setsockopt,
    "getsockopt": getsockopt,
}
