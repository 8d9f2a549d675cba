"""The expressions and the types of a target in TOML."""

import pytest

import demi
from demi.servers.toml_targets import read_target

NODE = """
[servers.{name}]
command = "sh -c 'echo value {value}; exec cat'"
shows = {{ value = 'value (\\d+)' }}
"""


@pytest.mark.needs("ptrace")
@pytest.mark.slow
@pytest.mark.parametrize("value", [1, 2])
def test_an_invariant_names_a_node_inside_a_generator(tmp_path, value):
    nodes = NODE.format(name="n1", value=1) + NODE.format(name="n2", value=value)
    rest = '[inputs.poke]\nto = ["n1"]\nrun = "value 1"\n[invariants.agree]\nholds = '
    (tmp_path / "t.toml").write_text(f'{nodes}{rest}"all(one.value == n1.value for one in [n2])"')
    hunt = demi.fuzz(read_target(tmp_path / "t.toml"), runs=1, minimize=False)
    assert [found.violation.invariant for found in hunt.violations] == (
        [] if value == 1 else ["agree"]
    )


@pytest.mark.parametrize("line", ['lines = "7000"', "name = 5", "settings = 1", "timers = true"])
def test_an_option_of_the_wrong_type_is_named(tmp_path, line):
    (tmp_path / "t.toml").write_text(line + NODE.format(name="n1", value=1))
    with pytest.raises(demi.TargetError, match=line.split()[0]) as raised:
        read_target(tmp_path / "t.toml")
    assert raised.value.where.endswith(":1")
