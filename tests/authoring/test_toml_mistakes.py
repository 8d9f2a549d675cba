"""Mistakes in a TOML target's name and scenarios are refused when it is read, at their lines."""

from __future__ import annotations

from pathlib import Path

import pytest

from demi.core.errors import TargetError
from demi.servers.toml_targets import read_target

SERVER = 'servers.n1.command = "sleep 9"\n'


def write_target(folder: Path, text: str) -> Path:
    path = folder / "target.toml"
    path.write_text(text, encoding="utf-8")
    return path


@pytest.mark.parametrize(
    "step",
    [
        '{crash = "n2"}',
        "{crash = 1}",
        '{cut = ["leader", "n2"]}',
        '{restart = "n2"}',
        '{election = "n2"}',
        '{line = "ready", node = "n2"}',
        '{line = "ready", within = "5s"}',
        '{seconds = "5s"}',
        "{seconds = [9, 5]}",
        "{age = -1}",
        "{steps = []}",
    ],
)
def test_a_wrong_server_or_duration_is_refused_before_any_run(tmp_path: Path, step: str) -> None:
    text = f'{SERVER}[scenarios]\nincident = [\n{{crash = ["n1", "any"]}},\n{step},\n]\n'
    with pytest.raises(TargetError) as raised:
        read_target(write_target(tmp_path, text))
    assert raised.value.where.endswith("target.toml:5, step 2")


@pytest.mark.parametrize("name", ["", "a\\u200db", "a\\nb"])
def test_a_wrong_name_is_reported_at_its_line(tmp_path: Path, name: str) -> None:
    with pytest.raises(TargetError) as raised:
        read_target(write_target(tmp_path, f'{SERVER}name = "{name}"\n[workload]\n'))
    assert raised.value.where.endswith("target.toml:2")


def test_a_name_may_have_a_joined_emoji(tmp_path: Path) -> None:
    name = "\U0001f469\u200d\U0001f4bb"
    assert read_target(write_target(tmp_path, f'name = "{name}"\n{SERVER}')).name == name


def test_an_empty_file_gets_advice_in_toml(tmp_path: Path) -> None:
    with pytest.raises(TargetError) as raised:
        read_target(write_target(tmp_path, ""))
    assert "[servers.n1]" in raised.value.remedy
