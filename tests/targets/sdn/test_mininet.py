"""Mininet files as topologies: their ports and addresses, and what they are kept from doing."""

from __future__ import annotations

import pytest

from demi.core.errors import TargetError
from demi.targets.sdn.network.topology import Address, find_topology

pytestmark = pytest.mark.slow

CLASSES = """
from mininet.topo import Topo
from mininet.topolib import TreeTopo

class Star(Topo):
    def __init__(self, n=1):
        Topo.__init__(self)
        core = self.addSwitch("c1", dpid="00ff")
        for i in range(n, 0, -1):
            self.addLink(self.addHost("h%d" % i), core)

topos = {"star": Star, "tree": lambda: TreeTopo(2)}
"""
SCRIPT = """
import os, subprocess
from mininet.net import Mininet
from mininet.node import *
from mininet.cli import CLI

if __name__ == "__main__":
    os.system("touch ran")
    open("log", "w").write("x")
    net = Mininet(controller=RemoteController, autoStaticArp=True)
    net.addController("c0", port=6633)
    a = net.addHost("a", ip="10.1.0.5/24", mac="00:00:00:00:01:00", defaultRoute="via 10.1.0.1")
    b, s7, s2 = net.addHost("b"), net.addSwitch("s7"), net.addSwitch("s2")
    net.addLink(s7, s2, port1=4)
    net.addLink(a, s7)
    net.addLink(s2, b, 9, bw=10)
    net.start()
    subprocess.call(["touch", "ran too"])
    CLI(net)
    net.addSwitch("s9")
"""


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_a_topology_is_chosen_with_its_arguments(tmp_path):
    (tmp_path / "net.py").write_text(CLASSES)
    star = find_topology("net.py:star,2")
    assert (star.dpids, star.at) == ({"sc1": 255}, {"h2": ("sc1", 1), "h1": ("sc1", 2)})
    assert star.addresses["h2"] == Address(0x0A000002)
    assert find_topology("net.py:star,2 without h1").addresses["h2"] == star.addresses["h2"]
    assert find_topology("net.py:tree").links == (("s1", 1, "s2", 3), ("s1", 2, "s3", 3))
    with pytest.raises(TargetError, match="star, tree"):
        find_topology("net.py")


def test_a_script_gives_ports_and_addresses_and_runs_no_command(tmp_path):
    (tmp_path / "net.py").write_text(SCRIPT)
    net = find_topology("net.py")
    assert (net.dpids, net.links) == ({"s7": 7, "s2": 2}, (("s7", 4, "s2", 1),))
    assert (net.at, net.macs) == ({"a": ("s7", 5), "b": ("s2", 9)}, {"a": 256, "b": 2})
    assert net.addresses["a"] == Address(0x0A010005, 24, 0x0A010001) and net.has_static_arp
    assert "2 commands" in net.remarks[0] and "touch ran" in net.remarks[0]
    assert [path.name for path in tmp_path.iterdir()] == ["net.py"]


@pytest.mark.parametrize(
    ("source", "word"),
    [
        ("x = 1", "builds no topology"),
        ("print 'hello'", "Python 2"),
        ("import os\nos.remove('net.py')", "PermissionError"),
        (SCRIPT.replace("(s2, b, 9", "(s2, b, 1"), "two links"),
    ],
)
def test_a_file_without_a_usable_network_is_refused_and_changes_nothing(tmp_path, source, word):
    (tmp_path / "net.py").write_text(source)
    with pytest.raises(TargetError, match=word):
        find_topology("net.py")
    assert [path.name for path in tmp_path.iterdir()] == ["net.py"]
