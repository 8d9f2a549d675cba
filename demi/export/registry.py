"""List the export formats, including those that other packages add through entry points."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from demi.core.quoting import visible_lines
from demi.core.target import find
from demi.export import html
from demi.export.chrome import write_chrome
from demi.export.diagram_svg import write_svg
from demi.export.dot import write_dot
from demi.export.junit import write_junit
from demi.export.mermaid import write_mermaid
from demi.export.otlp import write_otlp
from demi.export.sarif import write_sarif
from demi.export.shiviz import write_shiviz
from demi.export.steps import Source, picture

GROUP = "demi.exporters"  # of the entry points by which other packages add formats


@dataclass(frozen=True, slots=True)
class Format:
    """An export format.

    Control characters in the output of `write` are always made visible.

    Attributes:
        suffix: The file name extension.
        doc: One line that says what the format is for.
        write: Returns the exported text.
    """

    suffix: str
    doc: str
    write: Callable[[Source], str]

    def __post_init__(self) -> None:
        """Wrap `write` so that its output passes through `visible_lines`."""
        written = self.write
        object.__setattr__(self, "write", lambda source: visible_lines(written(source)))


FORMATS: dict[str, Format] = {
    "shiviz": Format(".log", "a log for ShiViz, original and minimized side by side", write_shiviz),
    "mermaid": Format(".mmd", "a sequence diagram for Markdown and wikis", write_mermaid),
    "html": Format(".html", "one page with a space-time diagram, readable offline", html.write),
    "svg": Format(".svg", "the space-time diagram as a picture", write_svg),
    "chrome": Format(".json", "a timeline for Perfetto and chrome://tracing", write_chrome),
    "otlp": Format(".jsonl", "OpenTelemetry spans of steps and calls, one JSON line", write_otlp),
    "dot": Format(".dot", "the happens-before graph for Graphviz", write_dot),
    "text": Format(".txt", "the lanes as plain text", picture),
    "junit": Format(".xml", "a test result for CI services", write_junit),
    "sarif": Format(".sarif", "a finding for code scanning services", write_sarif),
}
JOINING: dict[str, Callable[..., str]] = {"junit": write_junit, "sarif": write_sarif}
"""The writers of the formats that hold any number of traces."""


def find_format(name: str) -> Format:
    """Return the built-in or plug-in format with this name; raise UsageError with a suggestion."""
    found: Format = find(FORMATS, GROUP, name, "format", "--to")
    return found
