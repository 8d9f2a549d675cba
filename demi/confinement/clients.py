"""Find compiled code in this process that can open connections without Python noticing."""

from __future__ import annotations

import mmap
import os
import re
import struct
import sys
from functools import cache

CLIENT_MODULES = re.compile(
    r"(psycopg2\._psycopg|psycopg_(binary|c)\.pq|MySQLdb\._mysql|_mysql_connector|mariadb\._mariadb"
    r"|pyodbc|pymssql\._mssql|cx_Oracle|oracledb\.thick_impl|ibm_db|_pg|confluent_kafka\.cimpl"
    r"|_pylibmc|glide\.glide|psqlpy\._internal)$"
)
"""Extension modules of database clients. Only where the kernel cannot help does demi rely on a list."""
CLIENT_LIBRARIES = re.compile(r"lib(pq|mysqlclient|mariadb|hiredis|odbc|sybdb|clntsh)\b")
"""Shared libraries of database clients, which a driver may load through `ctypes`."""
NETWORK_FUNCTIONS = frozenset({"connect", "sendto", "sendmsg", "sendmmsg", "syscall"})
"""Functions of the C library with which a program reaches a server."""

# These import `connect`, but Python programs do not dial through them, or demi intercepts them.
_HARMLESS = re.compile(
    r"/(lib-dynload|cryptography|uvloop|grpc|greenlet|psutil)/|/python[\d.]*$"
    r"|/lib(c|python[\d.]*|ssl|crypto|resolv|nss_\w+|nsl|tirpc|uuid|krb5\w*|gssapi\w*|X\w+|xcb|systemd)"
    r"[-.][^/]*$"
)
_SECTION = struct.Struct("<IIQQQQIIQQ")
_SYMBOL = struct.Struct("<IBBHQQ")
_DYNAMIC_SYMBOLS = 11
_REAL_OPEN = open


def loaded_database_clients() -> list[str]:
    """Return the names of the imported modules that are known to be compiled database clients."""
    found = [name for name in list(sys.modules) if CLIENT_MODULES.match(name)]
    return sorted(found + [name for name in ("psycopg.pq._pq_ctypes",) if name in sys.modules])


def has_compiled_network_code() -> bool:
    """Return whether a shared library that can open connections is loaded. Needs Linux."""
    with _REAL_OPEN("/proc/self/maps", "rb") as file:
        rows = [line.rstrip(b"\n").split(None, 5) for line in file if b" r-xp " in line]
    paths = {os.fsdecode(row[5]) for row in rows if row[5:] and row[5].startswith(b"/")}
    return any(can_connect(path) for path in paths)


@cache
def can_connect(library: str) -> bool:
    """Return whether a shared library imports the C function `connect`."""
    if _HARMLESS.search(library):
        return False
    try:
        with (
            _REAL_OPEN(library, "rb") as file,
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as image,
        ):
            return _imports(image, b"connect\0")
    except OSError, ValueError, IndexError, struct.error:
        return False


def _imports(image: mmap.mmap, name: bytes) -> bool:
    """Return whether a 64-bit ELF file has an undefined dynamic symbol of this name."""
    if image[:5] != b"\x7fELF\x02":
        return False
    (table,) = struct.unpack_from("<Q", image, 40)
    (count,) = struct.unpack_from("<H", image, 60)
    sections = list(_SECTION.iter_unpack(image[table : table + count * _SECTION.size]))
    for _, kind, _, _, start, size, link, *_ in sections:
        if kind == _DYNAMIC_SYMBOLS:
            names = sections[link][4]
            for offset, _, _, defined_in, _, _ in _SYMBOL.iter_unpack(image[start : start + size]):
                if not defined_in and image[names + offset : names + offset + len(name)] == name:
                    return True
    return False
