"""Targets as TOML files: a counter that loses additions, and what is said about wrong fields."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

import demi
from demi.fuzzer.plan import generate
from demi.scheduler.execute import Subject, execute
from demi.scheduler.strategies.published import RandomWalk
from demi.servers.toml_targets import read_target

COUNTER = r"""
steps = 200
items = [4, 4]
lines = [700]
[settings]
word = "add"
[servers.server]
command = "./counter serve 700"
shows = { value = 'value (\d+)' }
[servers.c1]
command = "./counter add {server} 700"
shows = { added = 'added (\d+)' }
[servers.c2]
command = "./counter add {server} 700"
shows = { added = 'added (\d+)' }
[inputs.add]
to = ["c1", "c2"]
run = "{word}"
[invariants.none_ahead]
holds = "int(server.value or 0) < 3"
"""


def test_a_file_is_a_target(programs: Path, tmp_path: Path) -> None:
    shutil.copy(programs / "counter", tmp_path)
    file = tmp_path / "counter.toml"
    text = COUNTER.replace("[settings]", "[settings]\nport = 700").replace(
        "serve 700", "serve {port}"
    )
    file.write_text(text, "utf-8")
    target = read_target(file).target
    assert target.name == "counter" and target.defaults == {"word": "add", "port": 700}
    subject = Subject(target, {"word": "add", "port": 700})
    try:
        profile, names = target.profile({}), subject.world.names
        runs = (
            execute(subject, RandomWalk(), n, program=generate(profile, names, n), steps=200)
            for n in range(20)
        )
        violation = next(run.violation for run in runs if run.violation is not None)
        assert violation.fingerprint == "none_ahead"
    finally:
        subject.world.close()


@pytest.mark.parametrize(
    ("old", "new", "line", "said"),
    [
        ("shows = { value", "show = { value", 8, "unknown field 'show'.*did you mean 'shows'"),
        ("[inputs.add]", "[input.add]", 15, "unknown field 'input'.*did you mean 'inputs'"),
        ('"c1", "c2"', '"c1", "c3"', 15, "no node called 'c3'.*known: c1, c2, server"),
        ('run = "{word}"', "", 15, "an input needs the field `run`"),
        ("{word}", "{wrod}", 17, "unknown name {wrod}.*did you mean 'word'"),
        ("serve 700", "serve {prot}", 7, "unknown name {prot}.*known: c1, c2, server, word"),
        ("server.value", "sevrer.value", 19, "unknown name 'sevrer'.*did you mean 'server'"),
        ("steps = 200", 'steps = "many"', 1, "steps"),
        ('command = "./counter serve 700"', "command = 700", 7, "command: Expected str"),
        (r"value (\d+)", "value (", 6, "pattern of value is not a valid regular expression"),
        (
            "[inputs.add]",
            "[faults]\ncrsh = 1\n[inputs.add]",
            16,
            "the fault 'crsh' is not.*mean 'crash'",
        ),
        ("lines = [700]", 'faults.cut = ["c1"]', 3, "the fault 'cut' needs two nodes"),
        ("< 3", "<", 19, "holds is no expression"),
        ("items = [4, 4]", "items = [4, 4", 3, "not valid TOML"),
    ],
)
def test_a_wrong_field_is_named_with_its_line(
    old: str, new: str, line: int, said: str, tmp_path: Path
) -> None:
    file = tmp_path / "counter.toml"
    file.write_text(COUNTER.replace(old, new, 1).lstrip("\n"), "utf-8")
    with pytest.raises(demi.TargetError, match=said) as raised:
        read_target(file)
    assert raised.value.where.endswith(f"counter.toml:{line}")
