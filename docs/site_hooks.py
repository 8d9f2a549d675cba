"""MkDocs hooks that generate the parts of the site that are not written by hand (`make docs`).

The navigation comes from the tables in `README.md`, the reference from the `--help` texts and the public
docstrings, and the pages of recorded runs from `traces/`. Repository files that a page links to become
pages too.
"""

from __future__ import annotations

import logging
import os
import posixpath
import re
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path, PurePosixPath
from typing import Any

import griffe
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

import demi
from demi.cli.app import COMMANDS
from demi.export import html
from demi.export.steps import Source, violation_line
from demi.trace.codec import load

log = logging.getLogger("mkdocs.site_hooks")  # a warning fails a strict build
ROOT = Path(__file__).parent.parent
TOP_LEVEL_PAGES = {
    "Changelog": "CHANGELOG.md",
    "Security": "SECURITY.md",
    "Contributing": "CONTRIBUTING.md",
}
RUNS_PAGE = "runs.md"
UPWARD_LINK = re.compile(r"\]\((\.\./[^)#]+)(#[^)]*)?\)")
API_SECTIONS = {
    "Properties": (
        "demi.core.invariant",
        "demi.authoring.call_",
        "demi.core.calls",
        "demi.history.",
    ),
    "Faults and other external events": ("demi.authoring.faults",),
    "Targets": ("demi.authoring.", "demi.core.target", "demi.core.events", "demi.webapp."),
    "Searching and replaying": ("demi.engine.", "demi.pytest_plugin", "demi.trace."),
    "Errors": ("demi.core.errors",),
    "Protocols": ("demi.interpose.framing.",),
    "Nodes and worlds": ("demi.",),
}
"""The sections of the API reference. A module goes to the first one with a matching prefix."""
SEARCH_SHIM_URL = "https://unpkg.com/iframe-worker/shim"
"""The theme loads this script for offline search. The site uses its own copy instead."""


class Arguments(griffe.Extension):
    """Turns `name: description` sentences in a docstring into a list."""

    def on_object(self, *, obj: griffe.Object, **_: Any) -> None:
        if obj.docstring is not None and "\nArgs:\n" not in obj.docstring.value:
            names = [parameter.name for parameter in getattr(obj, "parameters", ())]
            obj.docstring.value = format_as_list(obj.docstring.value, [*names, *obj.members])


def format_as_list(text: str, names: Iterable[str]) -> str:
    """Return the docstring with a list item for each of the names that it describes."""
    known = "|".join(map(re.escape, names))
    if not known:
        return text
    marked = re.sub(rf"(?:^|\n|(?<=\.)\s+)((?:{known})(?:, (?:{known}))*): ", r"\n- **\1**: ", text)
    head, *items = marked.split("\n- ")
    # A sentence that starts on a new line is no longer part of the item.
    items = [re.sub(r"\.\n(?=[A-Z])", ".\n\n", item, count=1) for item in items]
    return head + "".join(f"\n\n- {item}" for item in items)


def on_config(config: MkDocsConfig) -> MkDocsConfig:
    """Build the navigation from the tables of the index."""
    index = (ROOT / "docs" / "README.md").read_text("utf-8")
    sections = {
        part.partition("\n")[0]: dict(re.findall(r"^\| \[([^\]]+)\]\(([^)]+)\)", part, re.M))
        for part in index.split("\n## ")[1:]
    }
    sections["Reference"] |= {"Recorded runs": RUNS_PAGE, **TOP_LEVEL_PAGES}
    config.nav = [
        {"Overview": "README.md"},
        *(
            {heading: [{title: page} for title, page in pages.items()]}
            for heading, pages in sections.items()
        ),
    ]
    return config


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the generated pages and the linked repository files."""
    pages = files.documentation_pages()
    for page in pages:
        if repr(page.src_uri) not in str(config.nav):
            log.warning("%s is not listed in docs/README.md", page.src_uri)
    generated = {
        name: rebase_links((ROOT / name).read_text("utf-8")) for name in TOP_LEVEL_PAGES.values()
    }
    generated |= recorded_run_pages()
    texts = {page.src_uri: page.content_string for page in pages} | generated
    linked = {
        repository_file(page, link)
        for page, text in texts.items()
        for link, _ in UPWARD_LINK.findall(text)
    }
    for name in sorted(linked - {"", *generated}):
        generated[source_page_path(name)] = source_page(name)
    for path, text in generated.items():
        files.append(File.generated(config, path, content=text))
    return files


def on_page_markdown(markdown: str, page: Page, **_: Any) -> str:
    """Expand the reference markers, and point links to repository files at their pages."""

    def link_to_page(match: re.Match[str]) -> str:
        name = repository_file(page.file.src_uri, match[1])
        if not name:
            return match[0]
        target = name if name in TOP_LEVEL_PAGES.values() else source_page_path(name)
        to_top = "../" * page.file.src_uri.count("/")
        return f"]({to_top}{target}{match[2] or ''})"

    generators = {"commands": command_reference, "python-api": api_reference}
    markdown = re.sub(r"<!-- generated: (\S+) -->", lambda m: generators[m[1]](), markdown)
    return UPWARD_LINK.sub(link_to_page, markdown)


def on_post_page(output: str, page: Page, **_: Any) -> str:
    return output.replace(SEARCH_SHIM_URL, "../" * page.url.count("/") + "assets/iframe-worker.js")


def on_post_template(output_content: str, **_: Any) -> str:
    return output_content.replace(SEARCH_SHIM_URL, "assets/iframe-worker.js")


def repository_file(page: str, link: str) -> str:
    """Return the file outside `docs/` that a link of the page leads to, or an empty string."""
    target = posixpath.normpath(posixpath.join(posixpath.dirname(page), link))
    return target.removeprefix("../") if target.startswith("../") else ""


def rebase_links(text: str) -> str:
    """Rewrite the links of a top-level document as if it were in `docs/`."""
    return re.sub(r"\]\((?!#|\w+:)", "](../", text).replace("](../docs/", "](")


def source_page_path(name: str) -> str:
    return f"source/{name.rstrip('/')}.md"


def source_page(name: str) -> str:
    """Return a page that shows a file of the repository, or lists a directory."""
    path = ROOT / name
    if path.is_dir():
        names = sorted(entry.name for entry in path.iterdir() if not entry.name.startswith("__"))
        return f"# {name}\n\n" + "\n".join(f"- `{entry}`" for entry in names) + "\n"
    language = {".py": "python", ".json": "json"}.get(PurePosixPath(name).suffix, "text")
    return f"# {name}\n\n````{language}\n{path.read_text('utf-8')}````\n"


def command_reference() -> str:
    """Return the `--help` text of demi and of each command as Markdown."""
    sections = []
    for arguments in [[], *([name] for name in COMMANDS)]:
        done = subprocess.run(
            [sys.executable, "-m", "demi", *arguments, "--help"],
            env=os.environ | {"COLUMNS": "80", "NO_COLOR": "1"},
            capture_output=True,
            text=True,
            check=True,
        )
        sections.append(f"## {' '.join(['demi', *arguments])}\n\n```text\n{done.stdout}```\n")
    return "\n".join(sections)


def api_reference() -> str:
    """Return mkdocstrings directives for all public names, grouped by purpose."""
    entries: dict[str, list[str]] = {heading: [] for heading in API_SECTIONS}
    for module, names in demi._NAMES.items():
        heading = next(key for key, prefixes in API_SECTIONS.items() if module.startswith(prefixes))
        entries[heading] += [
            f"::: {module}.{name}\n    options:\n      heading_level: 3\n      heading: demi.{name}\n"
            for name in names.split()
        ]
    headings = ["Targets", *(heading for heading in entries if heading != "Targets")]
    return "\n".join(f"## {heading}\n\n" + "\n".join(entries[heading]) for heading in headings)


def recorded_run_pages() -> dict[str, str]:
    """Return an exported page for each minimized trace in the repository, and their index."""
    pages = {}
    lines = ["# Recorded runs", "", "Each run opens at its violation.", ""]
    lines += ["| Run | Events | Violation |", "|---|---|---|"]
    for file in sorted((ROOT / "traces").glob("*/*.min.jsonl")):
        trace = load(file)
        name = f"runs/{file.parent.name}-{file.name.removesuffix('.min.jsonl')}.html"
        pages[name] = html.write(Source(trace, file.name))
        violation = violation_line(trace).replace("|", "\\|").replace("<", "&lt;")
        lines.append(f"| [{PurePosixPath(name).stem}]({name}) | {len(trace)} | {violation} |")
    return pages | {RUNS_PAGE: "\n".join(lines) + "\n"}
