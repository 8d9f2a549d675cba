"""Resolve the names and addresses of a run's hosts. An address encodes the index of its host."""

from __future__ import annotations

import socket
from collections.abc import Mapping
from typing import Any

from demi.core.errors import ContractError
from demi.interpose.asyncio.host import HOST, address_of, index_of
from demi.interpose.asyncio.outside import outside_address
from demi.interpose.python.call_sites import call_site
from demi.interpose.python.sandbox import note_dial
from demi.machine.addresses import EVERYWHERE, is_local, local_address
from demi.machine.tcp import ANYWHERE

_LOOPBACK = ("localhost", "127.0.0.1", "::1", "0.0.0.0", "::", "", None)
_PASSIVE = int(socket.AI_PASSIVE)  # enumerations are slow
_KINDS = {int(kind): kind for kind in socket.SocketKind}


def numeric(name: Any, anywhere: str) -> str:
    """Return the numeric address for a name, or `anywhere` for none. Raise socket.gaierror."""
    host = HOST.get()
    if host is not None:
        if name in EVERYWHERE or name is None:
            return anywhere
        if type(name) is str and is_local(name):
            return local_address(name)
    if host is not None and host.loop.outside is not None:
        name = name.decode() if isinstance(name, bytes) else name
        if name not in _LOOPBACK and _host_index(name, host.loop.hosts) is None:
            known = host.loop.outside_names
            address = name if name in known else outside_address(name)
            known.setdefault(address, name)
            return str(address)
    return ANYWHERE if name in EVERYWHERE and anywhere == ANYWHERE else address_of(resolve(name))


def _host_index(name: str, hosts: Mapping[str, int]) -> int | None:
    """Return the index of the host with this name or address, or None."""
    index = hosts[name] if name in hosts else index_of(name)
    return index if index is not None and index < len(hosts) else None


def resolve(name: Any) -> int:
    """Return the index of the host that a name or address stands for. Raise socket.gaierror."""
    host = HOST.get()
    if host is None:
        raise ContractError(
            "a host name was resolved while no simulated host was running", where=call_site()
        )
    if isinstance(name, bytes):
        name = name.decode()
    if name in _LOOPBACK or name == host.name:
        return host.index
    names = host.loop.hosts
    found = _host_index(name, names)
    if found is None:
        host.loop.notices.add(f"no host is called {name!r} in this run: asked at {call_site()}")
        raise socket.gaierror(
            socket.EAI_NONAME, f"no host {name!r} in this run; hosts: {', '.join(names)}"
        )
    return int(found)


def getaddrinfo(name: Any, port: Any, *args: Any, **options: Any) -> list[Any]:
    """Implement `socket.getaddrinfo`."""
    kind = options.get("type") or (args[1] if len(args) > 1 else 0) or socket.SOCK_STREAM
    proto = 17 if kind == socket.SOCK_DGRAM else 6
    number = (
        int(port) if port and str(port).isdigit() else {"http": 80, "https": 443}.get(str(port), 0)
    )
    note_dial(name, number)
    flags = options.get("flags") or (args[3] if len(args) > 3 else 0)
    address = (numeric(name, ANYWHERE if int(flags) & _PASSIVE else "127.0.0.1"), number)
    return [(socket.AF_INET, _KINDS.get(kind) or socket.SocketKind(kind), proto, "", address)]


def by_address(address: str) -> tuple[str, list[str], list[str]]:
    """Implement `socket.gethostbyaddr` and `socket.gethostbyname_ex`."""
    index = resolve(address)
    host = HOST.get()
    assert host is not None  # `resolve` has checked it
    return list(host.loop.hosts)[index], [], [address_of(index)]
