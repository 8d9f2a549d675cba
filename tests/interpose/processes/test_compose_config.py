"""Files of Compose give the services that `docker-compose config` gives; its answers are the right values."""

from __future__ import annotations

from pathlib import Path

import pytest

import demi
from demi.servers.compose_config import environment_of, read_config
from demi.servers.dotenv import VariableError, filled, read_variables

ENV = r"""# the shop
A=shop # the name
B=${A}/path
C="a $A \n \"q\" \$A"
D='a $A \n'
export E=4
F: yaml
G = spaced
H=a#b
I=$NOPE
J=${NOPE:-dd}
K="two
lines"
L=c:\temp\$A
M=
N=x=y "z"
O="m" # c
P=#x
Q=a$$b
"""


def test_a_file_of_variables_is_read_as_compose_reads_it() -> None:
    assert read_variables(ENV, ".env", demi.TargetError, {}) == {
        "A": "shop",
        "B": "shop/path",
        "C": 'a shop \n "q" $A',
        "D": r"a $A \n",
        "E": "4",
        "F": "yaml",
        "G": "spaced",
        "H": "a#b",
        "I": "",
        "J": "dd",
        "K": "two\nlines",
        "L": r"c:\temp\shop",
        "M": "",
        "N": 'x=y "z"',
        "O": "m",
        "P": "#x",
        "Q": "a$b",
    }


@pytest.mark.parametrize(
    ("text", "where", "said"),
    [
        ("A=1\nfoo bar", ".env:2", "no variable: 'foo bar'"),
        ('\n\nK="abc\nX=1', ".env:3", 'K: the quote " is not closed'),
        ("K=${Z:?give it}", ".env:1", "K: the variable Z is needed: give it"),
        ("K=${Z", ".env:1", "is not closed; write \\$\\$ for a literal dollar"),
    ],
)
def test_a_line_that_is_no_variable_is_named(text: str, where: str, said: str) -> None:
    with pytest.raises(demi.TargetError, match=said) as raised:
        read_variables(text, ".env", demi.TargetError, {})
    assert raised.value.where == where


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("$K ${K} $$K $1 a$", "k k $K $1 a$"),
        ("${E:-d} ${E-d}| ${N:-d} ${N-d}", "d | d d"),
        ("${K:+u} ${E:+u}| ${E+u} ${N+u}|", "u | u |"),
        ("${N:-a${K}b} ${N:-${M:-z}} ${N:-$$K}", "akb z $K"),
        ("${K?no} ${E?no}|", "k |"),
    ],
)
def test_variables_have_defaults(text: str, value: str) -> None:
    assert filled(text, {"K": "k", "E": ""}) == value


@pytest.mark.parametrize("text", ["${E:?is needed}", "${K.x}", "${K!x}", "${", "$N"])
def test_what_is_no_variable_or_has_no_value_is_refused(text: str) -> None:
    with pytest.raises(VariableError):
        filled(text, {"K": "k", "E": ""}, missing=None)


FILES = {
    "compose.yaml": """
services:
  a:
    build: ./app
    command: [one, "${A}"]
    env_file: one.env
    environment: {T: 1, M: , F: base, N: x}
  b:
    extends: {file: sub/other.yaml, service: s}
    environment: [Z=2]
  c: {extends: a, entrypoint: run "m e"}
  d: {image: y, profiles: [dbg], command: z}
  e: {image: y, command: z, environment: {SEE: 1}}
  words:
    image: y
    environment:
      {A: yes, B: on, C: true, D: 1.0, E: 1.50, F: 0755, G: 12:30, H: 1_000, I: 2026-01-02, J: 1e3, K: NO}
include: [inner/more.yaml]
""",
    "compose.override.yaml": """
services:
  a:
    command: two
    env_file: [{path: two.env}, {path: none.env, required: false}]
    environment: ["T=3", "U=4", "N"]
    build: {target: dev}
  e:
    command: !reset null
    environment: !override {ONLY: 1}
""",
    ".env": "A=top\n",
    "one.env": "F=one\nM=file\nA2=${A}\n",
    "two.env": "F=two\n",
    "sub/other.yaml": """
services:
  s: {build: {context: ctx}, env_file: o.env, command: "go ${A}", extends: t}
  t: {environment: {TT: 1}, command: old}
""",
    "sub/o.env": "O=${A}\n",
    "sub/.env": "A=sub\n",
    "inner/more.yaml": "services: {more: {image: y, command: 'm ${A} ${I}'}}\n",
    "inner/.env": "A=inner\nI=i\n",
}


@pytest.fixture
def project(tmp_path: Path) -> Path:
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text, "utf-8")
    return tmp_path


def test_services_are_those_of_compose(project: Path) -> None:
    config = read_config(project / "compose.yaml", shell={})
    found = {
        name: (
            [*(one.fields.get("entrypoint") or ()), *(one.fields.get("command") or ())],
            environment_of(one, config.variables),
        )
        for name, one in config.services.items()
    }
    assert found == {
        "more": (["m", "top", "i"], {}),
        "a": (["two"], {"A2": "top", "F": "base", "T": "3", "U": "4"}),
        "b": (["go", "top"], {"O": "top", "TT": "1", "Z": "2"}),
        "c": (["run", "m e", "one", "top"], {"A2": "top", "F": "base", "N": "x", "T": "1"}),
        "e": ([], {"ONLY": "1"}),
        "words": (
            [],
            {
                "A": "yes",
                "B": "on",
                "C": "true",
                "D": "1",
                "E": "1.5",
                "F": "493",
                "G": "12:30",
                "H": "1000",
                "I": "2026-01-02 00:00:00 +0000 UTC",
                "J": "1000",
                "K": "NO",
            },
        ),
    }
    assert config.services["a"].fields["build"] == {"context": project / "app", "target": "dev"}
    assert config.services["b"].fields["build"] == {"context": project / "sub/ctx"}
    assert config.notes == [
        "compose.override.yaml is merged into it, as Compose does",
        "d: not started, because COMPOSE_PROFILES in .env does not enable its profile",
    ]


@pytest.mark.parametrize(
    ("file", "old", "new", "where", "said"),
    [
        (
            "compose.yaml",
            "env_file: one",
            "env_file: no",
            "compose.yaml:6",
            "no.env does not exist",
        ),
        (
            "compose.override.yaml",
            "command: two",
            "comand: two",
            "override.yaml:4",
            "did you mean 'command'",
        ),
        ("sub/other.yaml", "${A}", "${B}", "sub/other.yaml:3", "the variable B has no value"),
        ("sub/other.yaml", "extends: t}", "extends: s}", "sub/other.yaml:3", "s extends itself"),
        (
            "compose.yaml",
            "service: s}",
            "service: r}",
            "sub/other.yaml:2",
            "the service r does not exist",
        ),
        ("one.env", "F=one", "F one", "one.env:1", "no variable: 'F one'"),
    ],
)
def test_each_error_names_its_own_file(
    file: str, old: str, new: str, where: str, said: str, project: Path
) -> None:
    (project / file).write_text(FILES[file].replace(old, new, 1), "utf-8")
    with pytest.raises(demi.TargetError, match=said) as raised:
        config = read_config(project / "compose.yaml", shell={})
        for service in config.services.values():
            environment_of(service, config.variables)
    assert raised.value.where.endswith(where)
