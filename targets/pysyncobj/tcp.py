"""The `pysyncobj-tcp` target: pysyncobj with its own TCP transport and tick thread.

Only its two files are replaced, so its threads, pollers and connections are tested too, at the cost of
more events per message.
"""

from __future__ import annotations

import pickle
import types
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from operator import attrgetter
from typing import Any

from demi.core.errors import TargetError
from demi.core.invariant import Invariant
from demi.core.target import Config, Profile, Target
from demi.core.world import World
from demi.interpose.framing.base import length_prefixed
from demi.interpose.threads.host import here, monotonic
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld
from demi.targets.pysyncobj import TARGET as TRANSPORT

_NODE = "demi.targets.pysyncobj.tcp_node"
_WEIGHTS = {"!_autoTickThread": 0.3, "crash": 0.2, "cut": 0.2, "restart": 0.3, "heal": 0.3}
NODES_MAX = 99


class _File:
    """A replacement for the library's journal file, stored on the node's simulated disk."""

    def __init__(
        self, name: str, initial_size: int = 0, factor: float = 2.0, defaultContent: bytes = b""
    ) -> None:
        self._data: bytearray = here().durable.setdefault(name, bytearray(defaultContent))

    def write(self, offset: int, values: bytes) -> None:
        """Store bytes at an offset of the journal."""
        self._data[offset : offset + len(values)] = values

    def read(self, offset: int, size: int) -> bytes:
        """Return `size` bytes of the journal, starting at an offset."""
        return bytes(self._data[offset : offset + size])

    def flush(self) -> None:
        """Do nothing: every write is already stored."""

    def _destroy(self) -> None:
        """Do nothing: the file's contents must survive."""


class _Meta:
    """A replacement for the library's metadata file, stored on the node's simulated disk."""

    def __init__(self, path: str) -> None:
        self._path = path

    def getMeta(self) -> dict[str, object]:
        """Return a copy of the stored metadata."""
        return dict(here().durable.get(self._path, ()))

    def storeMeta(self, meta: dict[str, object]) -> None:
        """Replace the stored metadata."""
        here().durable[self._path] = dict(meta)

    def getPath(self) -> str:
        """Return the name of the file that this object stands for."""
        return self._path


def _prepare(modules: Mapping[str, types.ModuleType]) -> None:
    """Patch pysyncobj to use the simulated disk and to hash nodes deterministically.

    For speed, this also caches zlib's results, since heartbeats are alike, and reads the clock
    directly.
    """
    journal: Any = modules["pysyncobj.journal"]
    journal.ResizableFile, journal.MetaStorer = _File, _Meta
    node: Any = modules["pysyncobj.node"]
    plain = node.Node.__init__

    def init(self: Any, id: str, **kwargs: object) -> None:
        """Initialize a pysyncobj node identity, and give it a hash that is the same in every process."""
        plain(self, id, **kwargs)
        self._hash = zlib.crc32(id.encode()).__hash__

    connection: Any = modules["pysyncobj.tcp_connection"]
    connection.zlib = types.SimpleNamespace(compress=_compress, decompress=_decompress)
    for name, module in modules.items():
        if name.startswith("pysyncobj.") and hasattr(module, "monotonicTime"):
            vars(module)["monotonicTime"] = monotonic
    node.Node.__init__ = init
    node.Node.__hash__ = property(attrgetter("_hash"))  # asked often, and so without Python code


_compress = lru_cache(maxsize=4096)(zlib.compress)
_decompress = lru_cache(maxsize=4096)(zlib.decompress)


def _read(body: bytes) -> object:
    """Decompress and unpickle a message that one of the simulated nodes has sent."""
    return pickle.loads(_decompress(body))  # made by a node of this process


def _label(body: bytes) -> str:
    """Return a message's type, or "hello" for the handshake."""
    message = _read(body)
    return str(message["type"]) if isinstance(message, dict) and "type" in message else "hello"


def _show(data: bytes) -> object:
    """Decode a length-prefixed message for display."""
    from demi.targets.pysyncobj.observe import readable

    message = _read(data[4:])
    return readable(message) if isinstance(message, dict) else message


def _make(config: Config) -> World:
    """Build a world of threaded pysyncobj nodes. Raises TargetError for invalid options."""
    count, tick = config["nodes"], config["tick"]
    if not 1 <= count <= NODES_MAX or not 0 < tick <= 60:
        raise TargetError(
            f"pysyncobj-tcp needs 1 to {NODES_MAX} nodes and a tick above 0, at most 60 s"
        )
    from demi.targets.pysyncobj.observe import ClusterView

    names = [f"n{i + 1}" for i in range(count)]
    program = Program(
        f"{_NODE}:main",
        packages=("pysyncobj",),
        environ={"PEERS": ",".join(names), "TICK": str(tick)},
        stateful=("pysyncobj", _NODE),
        prepare=_prepare,
        late=False,
    )
    view = ClusterView(names, [None] * count)

    def observe(threads: Mapping[str, str], modules: Mapping[str, Any]) -> object:
        """Return the observed Raft state of the current node."""
        kept = modules[_NODE].NODE
        return view.look(here().index, kept[0] if kept else None)

    framing = length_prefixed(4, order="little", label=_label)
    return ThreadsWorld(
        dict.fromkeys(names, program),
        observe=observe,
        inputs={"command": lambda modules, args: modules[_NODE].command(args["value"])},
        decoder=lambda port: framing,
        show=_show,
        timers="free",
    )


def _profile(config: Config) -> Profile:
    """Return the fuzzing profile of the `pysyncobj` target, with shorter runs and other weights."""
    return replace(TRANSPORT.profile(config), weights=_WEIGHTS, steps=500, items=(6, 20))


def _invariants(config: Config) -> Sequence[Invariant]:
    """Return the same invariants as the `pysyncobj` target."""
    return TRANSPORT.invariants(config)


TARGET = Target(
    name="pysyncobj-tcp",
    doc="PySyncObj with its own TCP transport and tick thread: unmodified threads and sockets",
    make=_make,
    invariants=_invariants,
    profile=_profile,
    defaults={"nodes": 3, "tick": 0.4},
    bugs={name: bug for name, bug in TRANSPORT.bugs.items() if name == "84"},
    version=TRANSPORT.version,
    code=TRANSPORT.code,
)
