"""A file as people save it gives the clean file's result, or a message that names the cause."""

from __future__ import annotations

from contextlib import closing

import pytest

from demi.trace.codec import load
from demi.trace.reader import TraceFile

from .conftest import Demi

TRACE = (
    '{"demi":"trace","version":1,"target":"tôy","config":{},"nodes":["n1"]}\n'
    '{"id":"ext:crash(n1)#1"}\n'
    '{"verdict":"not found within the budget","reason":"quiescence","steps":1}\n'
)
TARGET = """import itertools

import demi

NUMBERS = itertools.count()


class Caller(demi.Node):
    def on_start(self, ctx):
        ctx.send("b", {"nümber": next(NUMBERS)})


class Listener(demi.Node):
    def on_message(self, ctx, sender, msg):
        self.last = msg["nümber"]


target = demi.actors("marked", {"a": Caller, "b": Listener})
"""
TABLE = "process;type;f;value\na;invoke;write;1\na;ok;write;1\nb;invoke;read;\nb;ok;read;2\n"


@pytest.mark.parametrize(
    "text",
    [
        TRACE.replace("\n", "\n\n", 1),
        "\ufeff\r\n" + TRACE.replace("\n", "\r\n \t\r\n\r\n"),
    ],
    ids=["one", "everywhere"],
)
def test_the_empty_rows_of_a_trace_are_ignored(demi: Demi, text: str) -> None:
    demi.write("run.jsonl", TRACE)
    clean = demi.here("view", "run.jsonl")
    trace = load(demi.folder / "run.jsonl")
    demi.write("run.jsonl", text)
    assert demi.here("view", "run.jsonl") == clean
    assert clean.code == 0 and "crash" in clean.out
    with closing(TraceFile(demi.folder / "run.jsonl")) as file:
        entries = [file.entry(index) for index in range(len(file))]
        assert (file.header, entries, file.footer) == (trace.header, [*trace.entries], trace.footer)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-be", "windows-1252"])
@pytest.mark.parametrize("command", ["view", "check-history", "import"])
def test_another_encoding_is_named(demi: Demi, command: str, encoding: str) -> None:
    (demi.folder / "run.jsonl").write_text(TRACE, encoding)
    done = demi.here("--json", command, "run.jsonl")
    error = done.last("error")
    assert done.code == 2
    assert "encoding is not UTF-8" in error["what"] and "save the file as UTF-8" in error["remedy"]
    assert error["where"].endswith("run.jsonl:1")


@pytest.mark.parametrize(
    "text",
    [TABLE, TABLE.replace(";", ","), "Exported on Monday\n\n" + TABLE.replace(";", "\t")],
    ids=["semicolons", "commas", "title"],
)
def test_a_history_that_is_a_table_is_told_the_formats(demi: Demi, text: str) -> None:
    done = demi.here("--json", "check-history", demi.write("history.csv", text))
    error = done.last("error")
    assert done.code == 2 and "a table" in error["what"]
    assert all(name in error["remedy"] for name in ("JSON", "EDN", "Porcupine"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first_line", "encoding"),
    [("\n", "utf-8"), ("\n", "utf-8-sig"), ("# coding: latin-1\n", "latin-1")],
)
def test_a_target_is_read_as_python_reads_it(demi: Demi, first_line: str, encoding: str) -> None:
    (demi.folder / "marked.py").write_text(first_line + TARGET, encoding)
    suspects = demi("--json", "check", "marked.py").last("suspects")["suspects"]
    assert [text.partition(": ")[0] for text in suspects] == ["marked.py:11"]


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ["utf-16", "latin-1"])
def test_a_target_that_python_cannot_decode(demi: Demi, encoding: str) -> None:
    (demi.folder / "marked.py").write_text(TARGET, encoding)
    done = demi("--json", "check", "marked.py")
    assert done.code == 2 and "is not UTF-8" in done.last("error")["remedy"]


@pytest.mark.slow
def test_json_is_printed_in_any_locale(demi: Demi) -> None:
    words = "--json", "view", demi.write("run.jsonl", TRACE)
    assert demi(*words, PYTHONIOENCODING="ascii").json == demi(*words).json
