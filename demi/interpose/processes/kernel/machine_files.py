"""Define what a node finds in `/proc`, `/sys`, `/etc` and `/dev` in place of the host's files."""

from __future__ import annotations

import re
import resource
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from demi.interpose.processes.kernel.node import Pollable, ProcessNode
from demi.interpose.processes.tracer.processor import abi
from demi.interpose.random_stream import Stream
from demi.linux.calls import IS_ARM64
from demi.machine.tcp import IN, OUT

RANDOM_DEVICES = ("/dev/urandom", "/dev/random")
_BOOT_ID = "/proc/sys/kernel/random/boot_id"
_UUID_BYTES = 16
_HOSTS = "/etc/hosts"
_UUID = "/proc/sys/kernel/random/uuid"
_SKIPPED_BYTES = 65536
"""A node's random numbers begin so far behind its UUIDs. Another distance would change every run."""
_MEMORY = "MemTotal: 4194304 kB\nMemFree: 2097152 kB\nMemAvailable: 2097152 kB\nSwapTotal: 0 kB\n"
_MOUNTS = "/dev/root / ext4 rw 0 0\n"
SAME_EVERYWHERE = {
    # Shows no container's cgroup limits.
    "/proc/self/mountinfo": "1 0 8:1 / / rw - ext4 /dev/root rw\n",
    "/proc/self/mounts": _MOUNTS,
    "/proc/mounts": _MOUNTS,
    "/etc/mtab": _MOUNTS,
    "/proc/self/statm": "25600 2560 1280 100 0 2000 0\n",
    # On arm64, Redis exits unless it finds a dirty page here, which rules out a defect of old kernels.
    "/proc/self/smaps": "0-1000000000000 rw-p 00000000 00:00 0\nShared_Dirty: 4 kB\n" * IS_ARM64,
    "/proc/self/smaps_rollup": "",
    "/etc/resolv.conf": "",
    "/sys/devices/system/cpu/online": "0\n",
    "/sys/devices/system/cpu/possible": "0\n",
    "/proc/cpuinfo": f"processor\t: 0\nmodel name\t: {abi.NAME}\ncpu MHz\t\t: 1000.000\ncpu cores\t: 1\n\n",
    "/proc/stat": "cpu  0 0 0 1000 0 0 0 0 0 0\ncpu0 0 0 0 1000 0 0 0 0 0 0\nbtime 1699999000\n",
    "/proc/meminfo": _MEMORY,
    "/proc/cgroups": "",
    "/proc/self/cgroup": "0::/\n",
    "/proc/loadavg": "0.00 0.00 0.00 1/100 100\n",
    "/proc/uptime": "1000.00 1000.00\n",
    "/proc/sys/vm/overcommit_memory": "1\n",
}
"""The fixed contents of system files, by path, that every program sees."""

_NO_SOCKETS = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid\n"
_IO_COUNTERS = "rchar", "wchar", "syscr", "syscw", "read_bytes", "write_bytes"
_MEMORY_COUNTERS = "Buffers", "Cached", "Shmem", "Active", "Inactive", "SwapFree"
CONSTANT_COUNTERS = {
    "/proc/meminfo": _MEMORY + "".join(f"{name}: 0 kB\n" for name in _MEMORY_COUNTERS),
    "/proc/net/dev": f"Inter-|\n face |\n    lo:{' 0' * 16}\n  eth0:{' 0' * 16}\n",
    "/proc/diskstats": f"   8       0 sda{' 0' * 17}\n",
    "/proc/vmstat": "pswpin 0\npswpout 0\n",
    "/proc/self/io": "".join(f"{name}: 0\n" for name in _IO_COUNTERS),
    **{f"/proc/net/{name}": _NO_SOCKETS for name in ("tcp", "tcp6", "udp", "udp6", "unix")},
}
"""Files that metrics libraries expect. All their counters are zero."""


class Limit(NamedTuple):
    """A resource limit with its words in `/proc/PID/limits`. The value -1 means that there is none."""

    name: str
    value: int
    unit: str

    def __str__(self) -> str:
        value = "unlimited" if self.value < 0 else self.value
        return f"Max {self.name:<22}{value:<21}{value:<21}{self.unit:<10}\n"


SERVER_LIMITS = {
    resource.RLIMIT_CPU: Limit("cpu time", -1, "seconds"),
    resource.RLIMIT_FSIZE: Limit("file size", -1, "bytes"),
    resource.RLIMIT_DATA: Limit("data size", -1, "bytes"),
    resource.RLIMIT_CORE: Limit("core file size", 0, "bytes"),
    resource.RLIMIT_NPROC: Limit("processes", 65536, "processes"),
    resource.RLIMIT_NOFILE: Limit("open files", 65536, "files"),
    resource.RLIMIT_MEMLOCK: Limit("locked memory", -1, "bytes"),
    resource.RLIMIT_AS: Limit("address space", -1, "bytes"),
}
_KERNEL_SETTINGS = {
    "fs/aio-max-nr": 1048576,
    "fs/file-max": 1048576,
    "fs/file-nr": "1024\t0\t1048576",
    "fs/nr_open": 1048576,
    "kernel/cap_last_cap": 40,
    "kernel/ngroups_max": 65536,
    "kernel/osrelease": "6.1.0",
    "kernel/pid_max": 4194304,
    "kernel/threads-max": 131072,
    "net/core/rmem_max": 16777216,
    "net/core/somaxconn": 4096,
    "net/core/wmem_max": 16777216,
    "net/ipv4/ip_local_port_range": "32768\t60999",
    "vm/max_map_count": 1048576,
    "vm/swappiness": 1,
    "vm/zone_reclaim_mode": 0,
}
_SERVER_FILES = {
    **{f"/proc/sys/{name}": f"{value}\n" for name, value in _KERNEL_SETTINGS.items()},
    "/proc/self/limits": f"{'Limit':<26}{'Soft Limit':<21}{'Hard Limit':<21}Units\n"
    + "".join(map(str, SERVER_LIMITS.values())),
    "/sys/kernel/mm/transparent_hugepage/enabled": "always madvise [never]\n",
    "/sys/kernel/mm/transparent_hugepage/defrag": "always defer defer+madvise madvise [never]\n",
}
"""The machine as the manuals of servers ask for it. Some refuse to start on another."""

_STABLE = re.compile(
    r"/proc/(self(/(attr|auxv|cgroup|cmdline|comm|coredump_filter|environ|exe|fd|limits|maps|mount\w*|ns"
    r"|oom_\w+|task)\b.*)?|sys/.*|cgroups|cmdline|devices|filesystems|modules|mounts|net/if_inet6"
    r"|partitions|version)$"
)
_PROCESS_COUNTERS = re.compile(r"/proc/(self|\d+)/(task/\d+/)?(io|sched|schedstat|net/.*)$")
_OF_A_PROCESS = re.compile(r"/proc/(self|thread-self|\d+)(/|$)")
_DEVICES = re.compile(r"/dev/(null|zero|full|u?random|tty|ptmx|std\w+|(fd|shm|pts)(/.*)?)?$")


class RandomDevice(Pollable):
    """An open `/dev/urandom`. Each read continues the random stream of its node, and never blocks."""

    __slots__ = ()

    def __init__(self, node: ProcessNode) -> None:
        super().__init__(node)
        self.bits = IN | OUT


def is_stable(path: str) -> bool:
    """Return whether two runs read the same from a file in `/proc`."""
    return _STABLE.match(path) is not None


def is_jvm_counter_file(path: str) -> bool:
    """Return whether a path is where a JVM publishes its counters, which it can also do without.

    The file is named after the process id, which is the same in all nodes and workers. Without private
    mounts they would share it.
    """
    return path.startswith("/tmp/hsperfdata_")


def is_hidden(path: str) -> bool:
    """Return whether a file of the host, for which a node has no replacement, must seem not to exist."""
    if path.startswith("/dev/"):  # Patroni, for example, would arm the host's watchdog
        return _DEVICES.match(path) is None
    if is_jvm_counter_file(path):
        return True
    if not path.startswith("/proc/"):
        return False
    if _PROCESS_COUNTERS.match(path):
        return True
    return not (path == "/proc/" or is_stable(path) or _OF_A_PROCESS.match(path))


def _draw_uuid(stream: Stream) -> str:
    """Return a line with a UUID of version 4, drawn from a node's random stream."""
    digits = f"{stream.getrandbits(128):032x}"
    digits = f"{digits[:12]}4{digits[13:16]}8{digits[17:]}"
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}\n"


def _processor_files(count: int) -> dict[str, str]:
    """Return the files from which programs learn that there are several processors."""
    one = SAME_EVERYWHERE["/proc/cpuinfo"].replace("cores\t: 1", f"cores\t: {count}")
    first, counters, rest = SAME_EVERYWHERE["/proc/stat"].split("\n", 2)
    lines = [counters.replace("cpu0", f"cpu{number}") for number in range(count)]
    return {
        "/sys/devices/system/cpu/online": f"0-{count - 1}\n",
        "/sys/devices/system/cpu/possible": f"0-{count - 1}\n",
        "/proc/cpuinfo": "".join(one.replace(": 0", f": {number}", 1) for number in range(count)),
        "/proc/stat": "\n".join([first, *lines, rest]),
    }


def _format_hosts(addresses: Iterable[tuple[str, str]]) -> str:
    lines = (f"{address} {name}\n" for name, address in addresses)
    return "".join(["127.0.0.1 localhost\n", *lines])


def describe_machine(node: ProcessNode, folder: Path, addresses: Iterable[tuple[str, str]]) -> None:
    """Make a node open files in `folder` in place of the host's. Each is written on its first use."""
    texts = {
        **SAME_EVERYWHERE,
        **CONSTANT_COUNTERS,
        **(_processor_files(node.processors) if node.processors > 1 else {}),
        **(_SERVER_FILES if node.is_packaged else {}),
        _HOSTS: _format_hosts(addresses),
        "/etc/hostname": f"{node.called}\n",
        **({"/proc/sys/kernel/hostname": f"{node.called}\n"} if node.is_packaged else {}),
    }
    # These numbers are drawn at their first use, so that most starts do not depend on the seed.
    node.reserve_random(2 * _UUID_BYTES + _SKIPPED_BYTES)
    written: dict[str, str] = {}
    has_folder = False

    def room(name: str) -> str:
        """Return the path for a file in the machine's folder, creating the folder on first use."""
        nonlocal has_folder
        if not has_folder:
            folder.mkdir(exist_ok=True)
            has_folder = True
        return f"{folder}/{name}"

    def substitute(path: str) -> str | None:
        """Return the file to open in place of a system file, writing it on first use; None if there
        is none.
        """
        if path in (_UUID, _BOOT_ID) and _UUID not in texts:
            for name in (_UUID, _BOOT_ID):
                texts[name] = _draw_uuid(node.reserved_random)
        if path == _UUID and path in written:
            # A program that still has it open keeps the earlier value.
            Path(written.pop(path)).unlink()
            texts[path] = _draw_uuid(node.random)
        if path in written:
            return written[path]
        if path in texts:
            written[path] = room(path.replace("/", "_"))
            Path(written[path]).write_text(texts[path], "utf-8")
        return written.get(path)

    def rewrite_hosts(addresses: Iterable[tuple[str, str]]) -> None:
        # Resolvers such as Go's read the file again only if its size or its time differs.
        texts[_HOSTS] = _format_hosts(addresses).ljust(len(texts[_HOSTS]) + 1, "\n")
        if _HOSTS in written:
            Path(written[_HOSTS]).write_text(texts[_HOSTS], "utf-8")

    node.substitute = substitute
    node.room = room
    node.rewrite_hosts = rewrite_hosts
