"""Hooks of the documentation site: what it has beside the pages in this folder.

Each thing is said in one place.  The navigation is the index in `README.md`, the reference
is made from the public names, the recorded runs are exported as by `demi export`, and files that the pages
link to come from the repository.

    make docs
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterable
from pathlib import Path, PurePosixPath
from typing import Any

import griffe
from mkdocs.structure.files import File, Files

import demi
from demi.export import html
from demi.export.steps import Source, violated
from demi.trace.codec import load

log = logging.getLogger("mkdocs.site_hooks")  # a warning ends a strict build
ROOT = Path(__file__).parent.parent
SECTIONS = {
    "Describe a system": (
        "demi.authoring.nodes", "demi.authoring.programs", "demi.authoring.builder",
        "demi.authoring.inputs", "demi.authoring.faults",
    ),
    "Say what must hold": (
        "demi.core.invariant", "demi.authoring.call_properties", "demi.core.calls", "demi.history.invariants",
        "demi.history.models", "demi.history.operations",
    ),
    "Search and replay": ("demi.engine.api", "demi.engine.results", "demi.pytest_plugin", "demi.core.errors"),
}  # fmt: skip
"""Heading -> modules; public names of all others are in a last section."""
LINK = re.compile(r"\]\(\.\./([^)#]+)(#[^)]*)?\)")
REFERENCE, RUNS = "reference.md", "runs.md"
MOVED = {
    "01-first-bug": "first-bug", "choose": "nothing-found", "02-write-a-target": "targets",
    "03-how-it-works": "how-it-works", "04-minimize": "how-it-works", "minimize": "how-it-works",
    "05-explore": "every-order", "06-sdn": "openflow", "07-threads": "threads", "08-asyncio": "asyncio",
    "09-histories": "histories", "10-read": "read", "gallery": "read", "20-browser": "read",
    "browser": "read", "11-exports-and-reports": "read", "exports-and-reports": "read",
    "12-in-ci": "tests-and-ci", "15-findings": "tests-and-ci", "findings": "tests-and-ci",
    "13-limits": "limits", "faq": "limits", "14-processes": "processes", "16-cluster": "cluster",
    "17-microservices": "service-calls", "18-shop": "service-calls", "shop": "service-calls",
    "19-boxes-and-resilience": "boxes-and-failures", "21-several-controllers": "several-controllers",
    "22-research": "papers", "comparison": "other-tools", "divergence": "does-not-repeat",
    "any-moment": "debugging", "measurements": "benchmarks",
}  # fmt: skip
"""Old names of pages -> where their contents are; their addresses lead on."""
LEAD_ON = (
    '<!doctype html><meta charset="utf-8"><meta http-equiv="refresh" content="0; url={0}">'
    '<a href="{0}">{0}</a>\n'
)
SHIM = "https://unpkg.com/iframe-worker/shim"  # where the theme would take it from


class Arguments(griffe.Extension):
    """Docstrings say `name: text` of arguments and fields, one after the other; a page lists them."""

    def on_object(self, *, obj: griffe.Object, **_: Any) -> None:
        if obj.docstring is not None:
            names = [one.name for one in getattr(obj, "parameters", ())] + [*obj.members]
            obj.docstring.value = listed(obj.docstring.value, names)


def listed(text: str, names: Iterable[str]) -> str:
    """The text with an item for each name that it explains."""
    known = "|".join(map(re.escape, names))
    if not known:
        return text
    marked = re.sub(rf"(?:^|\n|(?<=\.)\s+)((?:{known})(?:, (?:{known}))*): ", r"\n- **\1**: ", text)
    head, *items = marked.split("\n- ")
    ends = [
        re.sub(r"\.\n(?=[A-Z])", ".\n\n", item, count=1) for item in items
    ]  # behind the last one
    return head + "".join(f"\n\n- {item}" for item in ends)


def on_config(config: Any) -> Any:
    """The navigation, from the tables of the index."""
    text = (ROOT / "docs" / "README.md").read_text("utf-8")
    nav: list[Any] = [{"Overview": "README.md"}]
    for part in text.split("\n## ")[1:]:
        pages = re.findall(r"^\| \[([^\]]+)\]\(([^)]+)\)", part, re.M)
        nav.append({part.partition("\n")[0]: [{title: page} for title, page in pages]})
    next(part for part in nav if "Reference" in part)["Reference"] += [
        {"Python interface": REFERENCE}, {"Recorded runs": RUNS},
        {"Changes": "CHANGELOG.md"}, {"How to contribute": "CONTRIBUTING.md"},
    ]  # fmt: skip
    config.nav = nav
    return config


def on_files(files: Files, config: Any) -> Files:
    """Add what is made, and what the pages link to outside of this folder."""
    listed = str(config.nav)
    for page in files.documentation_pages():
        if repr(page.src_uri) not in listed:
            log.warning("%s is in no table of README.md, so nothing leads to it", page.src_uri)
    made = {REFERENCE: reference()} | {
        name: as_from_here((ROOT / name).read_text("utf-8"))
        for name in ("CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md")
    }
    made[RUNS] = recorded(made)
    texts = [
        Path(str(page.abs_src_path)).read_text("utf-8") for page in files.documentation_pages()
    ]
    linked = {target for text in [*texts, *made.values()] for target, _ in LINK.findall(text)}
    made |= {source_page(name): shown(name) for name in sorted(linked) if name not in made}
    here = {page.src_uri for page in files.documentation_pages()}
    made |= {
        f"{old}.html": LEAD_ON.format(f"{new}.html")
        for old, new in MOVED.items()
        if f"{old}.md" not in here
    }
    for path, text in made.items():
        files.append(File.generated(config, path, content=text))
    return files


def as_from_here(text: str) -> str:
    """A page of the folder above, with its links as from this one."""
    return re.sub(r"\]\((?!#|\w+:)", "](../", text).replace("](../docs/", "](")


def on_post_page(output: str, page: Any, **_: Any) -> str:
    """What the search needs where pages are files comes with the site, too."""
    return output.replace(SHIM, "../" * page.url.count("/") + "assets/iframe-worker.js")


def on_post_template(output_content: str, **_: Any) -> str:
    """The same for pages without a text of their own."""
    return output_content.replace(SHIM, "assets/iframe-worker.js")


def on_page_markdown(markdown: str, page: Any, **_: Any) -> str:
    """Links out of this folder lead to the pages that were made of those files."""

    def inside(match: re.Match[str]) -> str:
        name = match[1].rstrip("/")
        return f"]({name if name.endswith('.md') else source_page(name)}{match[2] or ''})"

    return LINK.sub(inside, markdown)


def source_page(name: str) -> str:
    """Where a file or folder of the repository is shown."""
    return f"source/{name.rstrip('/')}.md"


def shown(name: str) -> str:
    """A file of the repository as a page, or the names in a folder."""
    path = ROOT / name
    if path.is_dir():
        names = sorted(one.name for one in path.iterdir() if not one.name.startswith("__"))
        return f"# {name}\n\n" + "\n".join(f"- `{one}`" for one in names) + "\n"
    language = {".py": "python", ".json": "json"}.get(PurePosixPath(name).suffix, "text")
    return f"# {name}\n\n````{language}\n{path.read_text('utf-8')}````\n"


def reference() -> str:
    """All public names, by what they are for."""
    left = dict(demi._NAMES)
    sections = {
        head: {module: left.pop(module) for module in modules} for head, modules in SECTIONS.items()
    }
    lines = ["# Python interface", "", "These names are the public interface: `import demi`.", ""]
    for head, modules in {**sections, "Nodes, worlds and protocols": left}.items():
        lines += [f"## {head}", ""]
        for module, names in modules.items():
            for name in names.split():
                options = ["    options:", "      heading_level: 3", f"      heading: demi.{name}"]
                lines += [f"::: {module}.{name}", *options, ""]
    return "\n".join(lines)


def recorded(made: dict[str, str]) -> str:
    """A table of the minimized runs in the repository; adds a page for each."""
    lines = ["# Recorded runs", "", "Each is a page that opens at its violation.", ""]
    lines += ["| run | events | violation |", "|---|---|---|"]
    for file in sorted((ROOT / "traces").glob("*/*.min.jsonl")):
        trace = load(file)
        name = f"runs/{file.parent.name}-{file.name.removesuffix('.min.jsonl')}.html"
        made[name] = html.write(Source(trace, file.name))
        words = violated(trace).replace("|", "\\|").replace("<", "&lt;")
        lines.append(f"| [{PurePosixPath(name).stem}]({name}) | {len(trace)} | {words} |")
    return "\n".join(lines) + "\n"
