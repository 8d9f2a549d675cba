"""List the import formats, and detect which of them a file has."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from demi.core.errors import TraceError
from demi.core.target import find
from demi.core.text_files import read_text
from demi.importers.har import read_har
from demi.importers.json_formats import no_json, read_chrome, read_jaeger, read_otlp
from demi.importers.log_formats import read_jepsen, read_maelstrom, read_shiviz
from demi.importers.recording import ImportedRecording, as_trace
from demi.trace.foreign import HEAD_BYTES, kind_of
from demi.trace.model import Trace

GROUP = "demi.importers"  # of the entry points by which other packages add formats


@dataclass(frozen=True, slots=True)
class ImportFormat:
    """An import format.

    Attributes:
        doc: One line that says which tools write it.
        read: Parses a file's text; raises TraceError if it contains nothing usable.
    """

    doc: str
    read: Callable[[str], ImportedRecording]


FORMATS: dict[str, ImportFormat] = {
    "otlp": ImportFormat("spans of OpenTelemetry in JSON", read_otlp),
    "jaeger": ImportFormat("traces of Jaeger in JSON", read_jaeger),
    "shiviz": ImportFormat("logs with vector clocks, as for ShiViz", read_shiviz),
    "maelstrom": ImportFormat("logs of Maelstrom with its messages", read_maelstrom),
    "jepsen": ImportFormat("histories of Jepsen", read_jepsen),
    "har": ImportFormat("HTTP requests, as browsers save them", read_har),
    "chrome": ImportFormat("timelines for Perfetto and chrome://tracing", read_chrome),
}


def find_format(name: str) -> ImportFormat:
    """Return the built-in or plug-in import format with this name; raise UsageError with a suggestion."""
    found: ImportFormat = find(FORMATS, GROUP, name, "format", "--format")
    return found


def read_recording(path: Path, form: str = "") -> tuple[Trace, ImportedRecording, str]:
    """Import a file, and return (its trace, the recording, the name of its format).

    An empty `form` detects the format. Raises TraceError if no format can read the file.
    """
    text = read_text(path)
    chosen = form or _form_of(text, path)
    try:
        recording = find_format(chosen).read(text)
    except TraceError as error:
        where = f"{path}, {error.where}".rstrip(", ")
        raise TraceError(error.what, where=where, remedy=error.remedy) from None
    name = re.sub(r"[^\w.\-]", "_", path.name.removesuffix(".gz")).rpartition(".")[0] or "recording"
    return as_trace(recording, name, chosen), recording, chosen


_FAR = {
    "maelstrom": re.compile(r':src "[^"\n]*"[^\n]*:dest "'),
    "jepsen": re.compile(r"jepsen\.util\W+\S+\s+:(?:invoke|ok|fail|info)\s"),
    "shiviz": re.compile(r'\S [^\n]*\{"[^"\n{}]+"\s*:\s*\d+(?:\s*,\s*"[^"\n{}]+"\s*:\s*\d+)*\s*\}'),
}

"""Patterns for the formats that cannot be recognized from a file's first lines."""


def _form_of(text: str, path: Path) -> str:
    """Detect the format of a recording; raise TraceError if it is not a known one."""
    if not text.strip():
        raise TraceError("the file is empty", where=str(path))
    kind = kind_of(text[:HEAD_BYTES])
    if kind is not None and kind.form:
        return kind.form
    if kind is None:  # a real log of Jepsen begins with the whole test
        for form, sign in _FAR.items():
            if sign.search(text):
                return form
    known = ", ".join(FORMATS)
    if kind is not None:
        raise kind.refusal(str(path), "a recording of another tool")
    if path.name.removesuffix(".gz").lower().endswith((".json", ".jsonl")):
        fault = no_json(text)
        if fault.where:
            raise TraceError(fault.what, where=f"{path}, {fault.where}", remedy=fault.remedy)
    raise TraceError(
        "this is not a recording in a format that demi knows",
        where=str(path),
        remedy=f"name its format with --format: {known}",
    )
