"""A setting reaches a server's environment and files as it reaches its command."""

import os

import pytest

import demi
from demi.authoring.placeholders import with_settings
from tests.starter import run_demi

TARGET = """import demi
server = demi.Server(
    "sh -c 'sleep 1; test $LEVEL = high && grep -q high level.conf'",
    environment={"LEVEL": "{level}"},
    files={"level.conf": "level = {level}"},
    ends=True,
)
target = demi.processes("setting", {"n1": server}, settings={"level": "low"})
"""


@pytest.mark.parametrize(
    ("file", "text", "expected"),
    [
        ("a.conf", "level={level} peer={n1} {other}", "level=high peer={n1} {other}"),
        ("a.json", '{"level":"{level}"}', '{"level":"high"}'),
        ("a.py", 'LEVEL = "{level}"', 'LEVEL = "high"'),
        ("a.py", 'print(f"{level}")', None),
        ("a.py", '"{level}".format(level=1)', None),
        ("a.sh", "${level} %{level} #{level} {{level}}", None),
        ("a.conf", b"{level}", None),
    ],
)
def test_a_file_gets_a_setting_unless_the_braces_are_its_own(file, text, expected):
    server = demi.Server("./server {level}", files={file: text})
    filled = with_settings(server, ["n1"], ["level"])(level="high")
    assert filled.command == "./server high"
    assert filled.files == {file: expected or text}


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(("level", "code"), [("high", 0), ("low", 1)])
def test_a_setting_that_no_command_names_reaches_the_program(tmp_path, level, code):
    (tmp_path / "target.py").write_text(TARGET)
    done = run_demi(
        ["run", "target.py", "--invariant=crash", "--set", f"level={level}"], tmp_path, os.environ
    )
    assert done.returncode == code, done
