"""Keep a file that the user names for demi's output from taking the place of a source file."""

from __future__ import annotations

import gzip
import re
import zlib
from contextlib import suppress
from pathlib import Path

from demi.core.errors import UsageError
from demi.core.text_files import GZIP_MAGIC
from demi.trace.foreign import HEAD_BYTES

_OWN_BEGINNINGS = (
    r'\{"demi":',
    r"<!doctype html>\n.*\n<head>\n.*\n.*content=\"default-src 'none'; img-src data:;",
    r'<svg id="diagram"',
    r'<\?xml.*\n(<testsuites.*\n)?\s*<testsuite name="demi|<\?xml.*\n<testsuites ?(/>|>\s*</)',
    r'\{\s*"\$schema": "\S*sarif',
    r'\{"(traceEvents|resourceSpans)":',
    r"%%.*\nsequenceDiagram\n\s*participant p0 as ",
    r"digraph happens_before ",
    r"\(\?<event>",
    r".* · \d+ nodes? · (?:network|seed) ",
    r"# (`.*`|[^\s:]+): .*\n\n(.*\n)*?(```text|## In one screen)\n|# \d+ traces\n|### demi: ",
    r"TN:\n",
)
"""How traces, exports, reports and coverage begin. Tests, scenarios and models are there to be edited."""


def require_replaceable(path: Path) -> None:
    """Raise UsageError if a file exists and holds anything but what demi can write again."""
    head = b""
    # Where the file cannot be read, the attempt to write it gives the better message.
    with suppress(OSError, EOFError, zlib.error):
        if path.is_file() and not (path.is_symlink() and path.is_relative_to("/dev")):
            with path.open("rb") as file:
                head = file.read(HEAD_BYTES)
            if head.startswith(GZIP_MAGIC):
                with gzip.open(path) as packed:
                    head = packed.read(HEAD_BYTES)
    text = head.decode("utf-8", "replace")
    if text.strip() and not any(re.match(beginning, text) for beginning in _OWN_BEGINNINGS):
        raise UsageError(
            "this file exists, and demi replaces only its own traces, exports and reports",
            where=str(path),
            remedy="name another file, or delete this one",
        )
