"""A target may be built by a function of another module."""

import pytest
from small_cluster import SERVERS, SmallCluster

HELPER = """
import demi
import operations as ops


def make(faults):
    add = lambda host, value: ops.add(host, value)
    read = lambda host: ops.read(host)
    return demi.replicated("store", %r, add=add, read=read, faults=faults, recovery=10)
"""


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_lambda_of_a_helper_module_is_an_operation(tmp_path):
    cluster = SmallCluster(tmp_path)
    cluster.plant("")
    (tmp_path / "helper.py").write_text(HELPER % SERVERS)
    (tmp_path / "target.py").write_text('from helper import make\n\ntarget = make(["crash"])\n')
    assert cluster.fuzz("-n 1 --no-coverage") == 0
