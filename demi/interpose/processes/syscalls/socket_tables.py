"""List a node's TCP sockets in `/proc/net/tcp` and `/proc/net/tcp6`, which `ss` and `netstat` read.

Start-up scripts poll these until a server's port appears. Source: proc_net(5).
"""

from __future__ import annotations

import os
import re
import struct
from contextlib import suppress
from pathlib import Path

from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.syscalls.sockets import Socket, pack_address
from demi.linux.constants import AF_INET, AF_INET6
from demi.machine import tcp

TCP_TABLES = {"/proc/net/tcp": AF_INET, "/proc/net/tcp6": AF_INET6}
_DESCRIPTOR = re.compile(r"/proc/(self|\d+)/fd/(\d+)")
_HEADING = (
    "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid"
    "  timeout inode\n"
)
_STATES = {tcp.ESTABLISHED: 1, tcp.SYN_SENT: 2, tcp.FIN_WAIT: 5, tcp.CLOSE_WAIT: 8, tcp.LISTEN: 10}


def write_tcp_table(node: ProcessNode, path: str) -> str:
    """Write the current content of one of `TCP_TABLES` to a file, and return that file's path."""
    sockets = {
        opened: None
        for process in node.processes
        for _, opened in sorted(process.files.items())
        if isinstance(opened, Socket)
        and opened.family == TCP_TABLES[path]
        and isinstance(opened.pollable, tcp.TcpSocket)
        and opened.pollable.state in _STATES
    }
    rows = [f"{index:4}: {_describe(node, opened)}\n" for index, opened in enumerate(sockets)]
    file = node.room(path.replace("/", "_"))
    with suppress(FileNotFoundError):
        os.unlink(file)  # A program that still has it open keeps the earlier content.
    Path(file).write_text(_HEADING + "".join(rows), "ascii")
    return file


def socket_link(node: ProcessNode, own: Process, path: str) -> str:
    """Return the target of `/proc/PID/fd/N` if that is a socket, and otherwise "".

    `ss -p` and `lsof` find a socket's process by the inode in this link. The real descriptor only
    reserves the number, and would show as something else.
    """
    found = _DESCRIPTOR.fullmatch(path)
    if found is None:
        return ""
    wanted = own.number if found[1] == "self" else int(found[1])
    for process in node.processes:
        opened = process.files.get(int(found[2])) if process.number == wanted else None
        if isinstance(opened, Socket):
            return f"socket:[{node.inode(opened.pollable)}]"
    return ""


def _describe(node: ProcessNode, opened: Socket) -> str:
    """Return the row of a socket, without its number. Timers and the owner are always zero."""
    end = opened.pollable
    addresses = " ".join(_format_address(opened, name) for name in (end.local, end.remote))
    waiting = len(end.backlog if end.state == tcp.LISTEN else end.buffer)
    return (
        f"{addresses} {_STATES[end.state]:02X} 00000000:{waiting:08X} 00:00000000 00000000"
        f"     0        0 {node.inode(end)} 1 0000000000000000 100 0 0 10 0"
    )


def _format_address(opened: Socket, name: tcp.Address) -> str:
    """Format an address as the kernel does, in hexadecimal words of the machine's byte order."""
    packed = pack_address(opened.form, name)
    host = packed[4:8] if opened.form == AF_INET else packed[8:24]
    return "".join(f"{word:08X}" for (word,) in struct.iter_unpack("<I", host)) + f":{name[1]:04X}"
