"""The site builds without warnings, works offline, and answers a new user's questions."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from html.parser import HTMLParser
from pathlib import Path

import pytest
from prepared import build_once

import demi

ROOT = Path(__file__).parent.parent
pytest.importorskip("mkdocs", reason="pip install mkdocs-material 'mkdocstrings[python]'")
LOADED = re.compile(r'<(?:script|img|link rel="stylesheet")[^>]*(?:src|href)="(https?:[^"]+)"')
CLICKS_MAX = 2
QUESTIONS: dict[str, tuple[tuple[str, ...], str]] = {
    "Can I test my FastAPI service without changing it?": (("asyncio services",), "FastAPI"),
    "What do I type to install it?": (("Installation",), "pip install"),
    "How do I say what must never happen?": (("Writing invariants",), "@\\w+\\.invariant"),
    "Can it crash a node or cut the network?": (("Injecting faults",), "crash"),
    "It found nothing. How do I let it search for half an hour?": (
        ("Nothing was found",),
        "--max-time 30m",
    ),
    "What do the arrows and marks in a picture mean?": (("Reading a trace",), "Is concurrent"),
    "How does my colleague look at the bug without installing demi?": (
        ("Reading a trace",),
        "--to html",
    ),
    "How do I run it in GitHub Actions?": (("Tests and CI",), "(?i)github"),
    "Does it work with TLS?": (("Protocols and TLS",), "Certificates are really verified"),
    "Which Python function replays a trace in a test?": (("Tests and CI",), "demi\\.replay"),
}
"""For each question, the links to follow from the index and a pattern that the page must contain."""


class Article(HTMLParser):
    """The text of a page without its navigation, and its links by their labels."""

    def __init__(self, page: Path) -> None:
        super().__init__()
        self.text = ""
        self.links: dict[str, str] = {}
        self._inside = False
        self._link, self._begins = "", 0
        self.feed(page.read_text("utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self._inside = self._inside or tag == "article"
        if tag == "a":
            self._link, self._begins = dict(attrs).get("href") or "", len(self.text)

    def handle_endtag(self, tag: str) -> None:
        self._inside = self._inside and tag != "article"
        if tag == "a" and self._inside:
            self.links.setdefault(self.text[self._begins :], self._link.partition("#")[0])

    def handle_data(self, data: str) -> None:
        self.text += data if self._inside else ""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the directory of the site, as `make docs` builds it."""
    return build_once(tmp_path_factory, "site", build_site)


def build_site(folder: Path) -> None:
    words = ["-m", "mkdocs", "build", "--strict", "--site-dir", folder]
    done = subprocess.run(
        [sys.executable, *map(str, words)],
        cwd=ROOT,
        env=os.environ | {"NO_MKDOCS_2_WARNING": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert "WARNING" not in done.stderr


@pytest.mark.slow
def test_a_new_user_finds_an_answer_with_two_clicks(site: Path) -> None:
    for question, (clicks, answer) in QUESTIONS.items():
        assert len(clicks) <= CLICKS_MAX
        page = site / "index.html"
        for link in clicks:
            page = page.parent / Article(page).links[link]
        assert re.search(answer, Article(page).text), f"{page.name} does not say: {question}"


@pytest.mark.slow
def test_the_site_loads_nothing_and_has_every_public_name(site: Path) -> None:
    pages = {path: path.read_text("utf-8") for path in site.rglob("*.html")}
    assert {
        path.name: found for path, text in pages.items() if (found := LOADED.findall(text))
    } == {}
    reference = pages[site / "reference" / "python-api.html"]
    heads = set(re.findall(r">\s*demi\.(\w+)\s*<", reference))
    missing = [name for name in demi.__all__[1:] if name not in heads]
    assert missing == []


@pytest.mark.slow
def test_the_reference_describes_every_command(site: Path) -> None:
    from demi.cli.app import COMMANDS

    text = Article(site / "reference" / "commands.html").text
    assert [name for name in COMMANDS if f"Usage: demi {name} " not in text] == []
