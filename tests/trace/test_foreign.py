"""Files of other tools, and what demi exports, are named as what they are, with the command for them."""

from __future__ import annotations

from pathlib import Path

import pytest

from demi.core.errors import TraceError
from demi.export.registry import FORMATS
from demi.export.steps import Source
from demi.trace.codec import load
from demi.trace.foreign import kind_of
from demi.trace.reader import TraceFile as Opened

ROOT = Path(__file__).parents[2]
FILES = {
    "a history of Jepsen (EDN)": ("{:type :invoke, :f :read, :process 0}\n", "check-history"),
    "a history (JSON Lines)": ('{"process": 0, "type": "invoke", "f": "read"}\n', "check-history"),
    "a history in a log of Jepsen": (
        "12:00{GMT}\tINFO\t[main] jepsen.util: Go\n12:01{GMT}\tINFO\tjepsen.util: 0\t:invoke\t:read\tnil\n",
        "check-history",
    ),
    "a log of a Maelstrom node": (
        'INFO [12:00] n1 - maelstrom.process {:id 4, :src "n1", :dest "c2", :body {:type "ok"}}\n',
        "import",
    ),
    "spans of Jaeger": ('{\n  "data": [{"traceID": "abc", "spans": []}]}\n', "import"),
    "a log of GoVector for ShiViz": ('{"host":"a","clock":{"a":1},"event":"starts"}\n', "import"),
    "a Python program": ('"""A target."""\n\nimport demi\n', "fuzz"),
}


@pytest.mark.parametrize("name", FILES)
def test_files_of_others_are_named(tmp_path: Path, name: str) -> None:
    text, reader = FILES[name]
    file = tmp_path / "file"
    file.write_text(text, "utf-8")
    for read in (load, Opened):
        with pytest.raises(TraceError) as caught:
            read(file)
        assert (caught.value.what, caught.value.reader) == (f"{name}, not a trace", reader)
        assert "corrupt" not in caught.value.remedy


@pytest.mark.parametrize("name", FORMATS)
def test_what_demi_exports_is_known_again(name: str) -> None:
    trace = load(ROOT / "traces/raft/raft-45.min.jsonl")
    kind = kind_of(FORMATS[name].write(Source(trace, "a.jsonl"))[:4096])
    assert kind is not None and kind.exported
