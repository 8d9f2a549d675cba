"""Whatever a string of a trace is, no format, ticket or picture gets another structure from it."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import replace
from html.parser import HTMLParser
from typing import Any
from xml.etree import ElementTree

import pytest
from render.lane_samples import NASTY, tour

from demi.core.errors import TraceError
from demi.core.quoting import visible, visible_lines
from demi.export import html
from demi.export.registry import FORMATS, Format
from demi.export.report import report, summary
from demi.export.steps import Source
from demi.render.lanes import render
from demi.trace.codec import encode, loads
from demi.trace.model import Trace

MARKUP = "</script><img src=x onerror=alert(1)>\"'`&--> ]]> | @here #59; ;end"
ENEMY = f"{NASTY}{MARKUP}\n# head\n=1+1\u2028\x85%%"
IDS = ("id", "cause", "out", "armed", "nodes", "verdict", "demi")


def filled(text: str) -> Trace:
    """A trace in which every string that a file may have is `text`, with a history of clients."""
    told = {"process": "c", "type": "ok", "f": "write", "value": "v", "key": "k", "at": 0}
    trace = tour()
    body = list(trace.entries)
    body[5] = loads(encode(trace)).entries[5]
    body[5].delta["history"] = {"+": [told, {**told, "type": "invoke"}]}
    lines = [json.loads(line) for line in encode(replace(trace, entries=tuple(body))).splitlines()]

    def fill(where: Any) -> None:
        for key, value in list(where.items() if isinstance(where, dict) else enumerate(where)):
            if key in IDS:
                continue
            if isinstance(value, dict | list):
                fill(value)
            elif isinstance(value, str):
                where[key] = text
                try:
                    loads("".join(json.dumps(line) + "\n" for line in lines).encode())
                except TraceError:
                    where[key] = value

    for line in lines:
        fill(line)
    return loads("".join(json.dumps(line) + "\n" for line in lines).encode())


class Tags(HTMLParser):
    """The tags of a page, with the names of their attributes."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.found: list[Any] = []
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.found.append((tag, [name for name, _ in attrs]))


def of_json(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: of_json(part) for key, part in value.items()}
    return list(map(of_json, value)) if isinstance(value, list) else type(value)


def of_markdown(text: str) -> str:
    """What is no code."""
    blocks = re.sub(r"(?ms)^(`{3,})\w+\n.*?^\1$", "", text)
    return re.sub(r"(`+)(?!`).*?(?<!`)\1(?!`)", "``", blocks)


def tags_of_markdown(text: str) -> Any:
    return Tags(of_markdown(text)).found


STRUCTURE: dict[str, Callable[[str], Any]] = {
    "shiviz": lambda text: re.findall(r"(?m)^\S+ {.*}$", text),
    "mermaid": lambda text: re.findall(r"(?m)^ *(?:\w+(?:-\S+)?|Note over [\w,]+)", text),
    "html": lambda text: Tags(text).found,
    "svg": lambda text: [one.tag for one in ElementTree.fromstring(text).iter()],
    "junit": lambda text: [one.tag for one in ElementTree.fromstring(text).iter()],
    "dot": lambda text: re.sub(r'"(?:\\.|[^"\\])*"', '""', text),
    "text": lambda text: re.findall(r"(?m)^▌ *\d*", text),
    **dict.fromkeys(("chrome", "otlp", "sarif"), lambda text: of_json(json.loads(text))),
}


@pytest.fixture(scope="module")
def pair() -> tuple[Trace, Trace]:
    return filled("plain text"), filled(ENEMY)


@pytest.mark.slow_after(2)
@pytest.mark.parametrize("name", FORMATS)
def test_a_format_keeps_its_structure(name: str, pair: tuple[Trace, Trace]) -> None:
    plain, bad = (FORMATS[name].write(Source(trace, "a.jsonl")) for trace in pair)
    assert STRUCTURE[name](bad) == STRUCTURE[name](plain)
    assert bad == visible_lines(bad)
    assert not re.search(r"^(# head|=1)", bad, re.M)


@pytest.mark.parametrize(
    ("write", "structure"),
    [
        (lambda trace: report([Source(trace, "a.jsonl")]), of_markdown),
        (lambda trace: summary([Source(trace, "a.jsonl")]), tags_of_markdown),
        (lambda trace: html.compare(Source(trace), Source(tour())), lambda text: Tags(text).found),
        (lambda trace: "\n".join(render(trace, 100, first=1)), STRUCTURE["text"]),
    ],
    ids=["report", "summary", "comparison", "view"],
)
def test_so_do_tickets_pages_and_the_terminal(
    write: Callable[[Trace], str], structure: Callable[[str], Any], pair: tuple[Trace, Trace]
) -> None:
    plain, bad = map(write, pair)
    assert structure(bad) == structure(plain)
    assert bad == visible_lines(bad)
    assert not re.search(r"^(# head|=1)", bad, re.M)


def test_a_format_of_another_package_cannot_go_round() -> None:
    written = Format(".txt", "raw", lambda source: f"{source.name}\n")
    assert written.write(Source(tour(), "a\x1b[2Jb\u202e")) == "a\\x1b[2Jb\\u202e\n"


@pytest.mark.parametrize(
    "text",
    [
        "हिन्दी",
        "สวัสดี",
        "مَرْحَبًا",
        "می‌خواهم",
        "re\u0301sume\u0301",
        "ශ්‍රී",
        "👩🏽‍🚀 👨‍👩‍👧",
        "각",
        "שָׁלוֹם",
        "ខ្មែរ",
    ],
)
def test_every_script_stays_readable(text: str) -> None:
    assert visible(text) == text


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("pay\u200dpal", "pay\\u200dpal"),
        ("\u0301a", "\\u0301a"),
        ("\u200d", "\\u200d"),
        ("a" + "\u0301" * 10, "a" + "\u0301" * 8 + "\\u0301" * 2),
        ("a\tb\r\n\u2028\ufeff\ud800", "a\\tb\\r\\n\\u2028\\ufeff\\ud800"),
    ],
)
def test_what_nobody_can_see_is_written_out(text: str, shown: str) -> None:
    assert visible(text) == shown
