"""Recognize PostgreSQL statements that act outside the database of their connection."""

from __future__ import annotations

import re

OUTSIDE_EXTENSIONS = (
    "^(dblink|adminpack|http|pg_net|pg_cron|pg_background|pglogical|plsh|plproxy|aws_.*|.*_fdw"
    "|pl(perl|python3?|tcl)u)$"
)
"""Matches the extensions that reach other databases, hosts or files. No copy has them."""

_QUOTED = re.compile(
    r"""--[^\n]*|/\*.*?\*/|"[^"]*"|\bE'(?:[^'\\]|''|\\.)*'|'[^']*'|(?<!\w)(\$\w*\$).*?\1""",
    re.IGNORECASE | re.DOTALL,
)
_COMMENT = re.compile(r"--[^\n]*|/\*.*?\*/", re.DOTALL)
_HAS_BODY = re.compile(r"(^|;)\s*(DO|CREATE\s+(OR\s+REPLACE\s+)?(FUNCTION|PROCEDURE))\b", re.I)
_OUTSIDE = re.compile(
    r"\b(CREATE|ALTER|DROP) (DATABASE|ROLE|USER|GROUP|TABLESPACE|SYSTEM|SUBSCRIPTION|OWNED|SERVER"
    r"|EXTENSION|FOREIGN|LANGUAGE)\b|\bREASSIGN OWNED\b"
    r"|(^|(?<=[;'$])|(?<=[;'$] )|(?<=BEGIN )|(?<=THEN )|(?<=ELSE )|(?<=LOOP ))(GRANT|REVOKE) "
    r"|\b(COMMENT|LABEL( FOR \w+)?) ON (DATABASE|ROLE|TABLESPACE)\b"
    r"|\bPREPARE TRANSACTION\b|\b(COMMIT|ROLLBACK) PREPARED\b"
    r"|\bCOPY\b[^;]*\b(TO|FROM) (PROGRAM\b|E?['$])"
    r"|\b(DO|FUNCTION|PROCEDURE)\b.*\bLANGUAGE '?(c|internal|pl\w+u|plsh)\b"
    r"|\b(lo_export|pg_terminate_backend|pg_cancel_backend|pg_reload_conf|pg_promote|pg_switch_wal"
    r"|pg_stat_reset_shared|pg_\w*replication_(slot|origin)\w*|dblink\w*)(?= ?\()",
    re.IGNORECASE,
)


def find_outside_effect(sql: str) -> str:
    """Return the words with which SQL would act on the whole server or on its host, or ""."""
    text = _QUOTED.sub(_blank, sql)
    if _HAS_BODY.search(text):  # The body is a string, and may execute further strings.
        text = _COMMENT.sub(" ", sql)
    found = _OUTSIDE.search(" ".join(text.replace('"', "").split()))
    return " ".join(found[0].split()[:2]) if found else ""


def _blank(found: re.Match[str]) -> str:
    """Return what stands for a comment, a quoted name or a string."""
    first = found[0][0]
    if first == '"':
        return re.sub(r'[^\w"]', "_", found[0])
    return " " if first in "-/" else " '' "
