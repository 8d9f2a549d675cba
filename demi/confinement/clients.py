"""Find the compiled database clients in this process, which connect without Python noticing."""

from __future__ import annotations

import re
import sys

CLIENT_MODULES = re.compile(
    r"(psycopg2\._psycopg|psycopg_(binary|c)\.pq|MySQLdb\._mysql|_mysql_connector|mariadb\._mariadb"
    r"|pyodbc|pymssql\._mssql|cx_Oracle|oracledb\.thick_impl|ibm_db|_pg|confluent_kafka\.cimpl"
    r"|_pylibmc|glide\.glide|psqlpy\._internal)$"
)
"""Extension modules of database clients. Only where the kernel cannot help does demi rely on a list."""
CLIENT_LIBRARIES = re.compile(r"lib(pq|mysqlclient|mariadb|hiredis|odbc|sybdb|clntsh)\b")
"""Shared libraries of database clients, which a driver may load through `ctypes`."""


def loaded_database_clients() -> list[str]:
    """Return the names of the imported modules that are known to be compiled database clients."""
    found = [name for name in list(sys.modules) if CLIENT_MODULES.match(name)]
    return sorted(found + [name for name in ("psycopg.pq._pq_ctypes",) if name in sys.modules])
