"""Recognize files that are not traces, and name the command that reads them.

Users often pass another tool's recording, or one of demi's own exports, to a command that expects a
trace. The first few lines of the file are enough to give them a helpful error.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

from demi.core.errors import TraceError
from demi.core.text_files import SAVE_AS_UTF_8

HEAD_BYTES = 4096  # enough to recognize any of these formats
HISTORY = "check-history"
IMPORT = "import"
HISTORY_FORMATS = (
    "demi check-history reads JSON with one object for each event, Jepsen's EDN and logs, and Porcupine's"
    " operations; docs/targets/histories.md describes them"
)
_NAME = r' *"?([\w.#/()-]+( [\w.#/()-]+){0,3})?"? *'
"""The name of a column has at most four words, unlike the clauses of a sentence."""
_TABLE = (
    rf"([^{{\n]*\n){{0,8}}?{_NAME}(?P<bar>[,;\t|]){_NAME}((?P=bar){_NAME})+\r?\n\s*[^\n]*(?P=bar)"
)
"""After a few rows of titles, the names of at least three columns, and a row with the same separator."""


@dataclass(frozen=True, slots=True)
class ForeignKind:
    """A kind of file that demi can recognize.

    Attributes:
        name: A description, with its article.
        sign: A regular expression that matches the start of such a file.
        reader: The command that reads it, if there is one.
        exported: Whether demi exports this format.
        form: The format's name for `demi import`, if it has one.
        remedy: What to do with such a file, if that does not follow from the above.
    """

    name: str
    sign: str
    reader: str = ""
    exported: bool = False
    form: str = ""
    remedy: str = ""

    def refusal(self, name: str, wanted: str) -> TraceError:
        """Return the error for the file `name` of this kind, where a `wanted` file was expected."""
        remedy = (
            self.remedy
            or _REMEDY_BY_READER.get(self.reader)
            or (
                "demi cannot read this format; pass a trace that demi recorded (.jsonl)"
                if self.exported
                else "demi cannot read this format; for client histories, use demi check-history"
            )
        )
        error = TraceError(f"{self.name}, not {wanted}", where=name, remedy=remedy)
        error.reader = self.reader
        return error


_KINDS = (
    ForeignKind("a trace of demi", r'\{[^\n]*"demi": ?"trace"', "view"),
    ForeignKind(
        "a log of a Maelstrom node", r'(.*\n)*?[^\n]*:src "[^\n]*:dest "', IMPORT, form="maelstrom"
    ),
    ForeignKind(
        "a history of Jepsen (EDN)",
        r"(\s*;[^\n]*\n)*[\s\[(]*(#[\w.]+ ?)?\{\s*:\w[\w?-]* ",
        HISTORY,
        form="jepsen",
    ),
    ForeignKind(
        "a history (JSON Lines)",
        r'[\[\s]*\{(?=[^{}]*"process"\s*:)[^{}]*"type"\s*:',
        HISTORY,
        form="jepsen",
    ),
    ForeignKind(
        "a history in a log of Jepsen",
        r"(.*\n)*?.*\s:(invoke|ok|fail|info)\s+:\w",
        HISTORY,
        form="jepsen",
    ),
    ForeignKind("recorded HTTP requests (HAR)", r'\s*\{\s*"log"\s*:\s*\{', HISTORY, form="har"),
    ForeignKind(
        "a log for ShiViz",
        r'[^\n]*\(\?<\w+>|([^{\n][^\n]*\n){0,3}\S+ \{"[^\n"]+" ?: ?\d+[^\n]*\}\s*(\n|$)',
        IMPORT,
        exported=True,
        form="shiviz",
    ),
    ForeignKind(
        "a log of GoVector for ShiViz", r'\{(?=[^\n]*"clock":)[^\n]*"host":', IMPORT, form="shiviz"
    ),
    ForeignKind(
        "OpenTelemetry spans (OTLP)",
        r'\s*\{\s*("(result|trace)"\s*:\s*\{\s*)?"(resourceSpans|batches)"',
        IMPORT,
        exported=True,
        form="otlp",
    ),
    ForeignKind("spans of Jaeger", r'\s*\{[\s\S]*"traceID"', IMPORT, form="jaeger"),
    ForeignKind(
        "a timeline for Perfetto",
        r'\s*[\[{]\s*("traceEvents"|\{"(name|ph)":)',
        IMPORT,
        exported=True,
        form="chrome",
    ),
    ForeignKind("a web page", r"\s*<(!doctype html|html)", exported=True),
    ForeignKind("a picture (SVG)", r"\s*(<\?xml[^>]*>\s*)?<svg", exported=True),
    ForeignKind("findings (SARIF)", r'\s*\{\s*"\$schema":\s*"[^"\n]*sarif', exported=True),
    ForeignKind("test results (JUnit)", r"\s*(<\?xml[^>]*>\s*)?<testsuite", exported=True),
    ForeignKind("a sequence diagram (Mermaid)", r"(%%[^\n]*\n)?\s*sequenceDiagram", exported=True),
    ForeignKind("a graph for Graphviz", r"\s*(strict )?(di)?graph\b", exported=True),
    ForeignKind(
        "the picture of a trace", r"[^\n]* · \d+ nodes? · (?:network|seed) ", exported=True
    ),
    ForeignKind(
        "a Python program", r'(#!|\s*("""|import |from \w[\w.]* import |def |class |@\w))', "fuzz"
    ),
    ForeignKind("a table (such as CSV)", _TABLE, remedy=f"convert it; {HISTORY_FORMATS}"),
)
_REMEDY_BY_READER = {
    HISTORY: "check it with demi check-history",
    IMPORT: "convert it to a trace with demi import",
    "fuzz": "demi fuzz runs it",
    "view": "demi view shows it",
}


def kind_of(text: str) -> ForeignKind | None:
    """Return the kind of a file that starts with this text, or None if it is not recognized."""
    return next((kind for kind in _KINDS if re.match(kind.sign, text, re.IGNORECASE)), None)


def is_trace(text: str) -> bool:
    """Return whether a file that starts with this text is a demi trace."""
    return re.match(r'\s*\{"demi":', text) is not None


def refusal(head: Iterable[bytes], name: str, fault: TraceError) -> TraceError:
    """Return the error for a file that does not start with a trace header.

    Args:
        head: The first lines of the file. At most `HEAD_BYTES` are examined.
        name: The name of the file.
        fault: The parse error of its first line, which is used if the file is not recognized.
    """
    found = b""
    for line in head:
        found += line
        if len(found) >= HEAD_BYTES:
            break
    kind = kind_of(found[:HEAD_BYTES].decode("utf-8", "replace"))
    if kind is not None:
        return kind.refusal(name, "a trace")
    what = fault.what if "demi trace" in fault.what else f"not a demi trace: {fault.what}"
    remedy = "pass a trace; demi fuzz saves them as traces/*.jsonl"
    if fault.remedy == SAVE_AS_UTF_8:
        return TraceError(
            fault.what, where=fault.where, remedy=f"{SAVE_AS_UTF_8}, if it is a trace"
        )
    return TraceError(what, where=fault.where, remedy=remedy)
