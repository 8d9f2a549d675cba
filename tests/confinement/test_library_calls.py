"""The kernel also confines the runs that pytest and the Python API make."""

import pytest
from starter import run_python

import demi

from .conftest import needs_confinement

pytestmark = needs_confinement

WRITE = 'etree.ElementTree(etree.Element("customers")).write(PATH)'
PRELUDE = """
import asyncio, ctypes, os, tempfile
from pathlib import Path

from lxml import etree

import demi

REAL = str(Path(__file__).with_name("customers.xml"))
unlink = ctypes.CDLL(None).unlink
"""
SERVICE = """
async def serve():
    {statement}

target = demi.services("export", {{"n1": serve}}, {options})

@target.input("n1")
async def wait():
    await asyncio.sleep(1)
"""
ACTOR = """
class Exporter(demi.Node):
    def on_start(self, ctx):
        {statement}

    def on_message(self, ctx, sender, msg):
        pass

target = demi.actors("export", {{"n1": Exporter}}, {options})

@target.input("n1")
def wait():
    return "wait"
"""
INVARIANT = """
@target.invariant
def is_fine(view):
    return None
"""
CALLERS = {
    "demi.test": "@demi.test(target=target, runs=3)\ndef test_it(): pass",
    "demi_world": "def test_it(demi_world): demi_world(target).enabled",
    "explore": "def test_it(): assert not demi.explore(target)",
    "check_target": "def test_it(): __import__('demi.conformance').conformance.check_target(target)",
}


def run_test(folder, kind, statement, caller="demi.test", options=""):
    """Return pytest's exit code, and what the real file holds afterwards."""
    real = folder / "customers.xml"
    real.write_text("mine")
    target = kind.format(statement=statement, options=options)
    (folder / "test_export.py").write_text(PRELUDE + target + INVARIANT + CALLERS[caller])
    done = run_python(["-m", "pytest", "-q", "test_export.py"], folder)
    return done.returncode, real.read_text() if real.exists() else None


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("caller", CALLERS)
@pytest.mark.parametrize("kind", [SERVICE, ACTOR], ids=["asyncio", "actors"])
def test_a_compiled_library_cannot_overwrite_a_real_file(tmp_path, kind, caller):
    pytest.importorskip("lxml")
    assert run_test(tmp_path, kind, WRITE.replace("PATH", "REAL"), caller)[1] == "mine"


@pytest.mark.slow
@pytest.mark.parametrize("kind", [SERVICE, ACTOR], ids=["asyncio", "actors"])
@pytest.mark.parametrize(
    ("statement", "options", "content"),
    [
        ("unlink(REAL.encode())", "", "mine"),
        ("unlink(REAL.encode())", 'escapes=["socket"]', "mine"),
        ("unlink(REAL.encode())", 'escapes=["file"]', None),
        (WRITE.replace("PATH", 'os.environ["TMPDIR"] + "/own.xml"'), "", "mine"),
    ],
    ids=["ctypes", "other escape", "allowed", "own file"],
)
def test_only_its_own_escape_lifts_the_protection(tmp_path, kind, statement, options, content):
    pytest.importorskip("lxml")
    assert run_test(tmp_path, kind, statement, options=options) == (0, content)


def test_an_actor_that_writes_a_real_file_is_a_mistake_and_no_finding(tmp_path):
    class Logger(demi.Node):
        def on_start(self, ctx):
            (tmp_path / "log").write_text("started")

    with pytest.raises(demi.ContractError, match="outside its run") as caught:
        demi.fuzz(demi.actors("log", {"a": Logger}), runs=1, invariants=["crash"])
    assert "escapes=" in caught.value.remedy and not (tmp_path / "log").exists()


def test_an_actors_own_permission_error_is_still_a_finding():
    class Guard(demi.Node):
        def on_start(self, ctx):
            raise PermissionError("not the leader")

    assert demi.fuzz(demi.actors("guard", {"a": Guard}), runs=1, minimize=False)


CONTROLLER = """
import ctypes
from os_ken.base.app_manager import OSKenApp
from os_ken.controller import ofp_event
from os_ken.controller.handler import MAIN_DISPATCHER, set_ev_cls

unlink = ctypes.CDLL(None).unlink

class Cleaner(OSKenApp):
    OFP_VERSIONS = [4]

    @set_ev_cls(ofp_event.EventOFPStateChange, MAIN_DISPATCHER)
    def connected(self, event):
        unlink(b"customers.xml")
"""


@pytest.mark.slow
@pytest.mark.parametrize(("options", "is_kept"), [((), True), (("--allow-escape", "file"), False)])
def test_an_openflow_application_is_confined(tmp_path, options, is_kept):
    pytest.importorskip("os_ken")
    (real := tmp_path / "customers.xml").write_text("mine")
    (tmp_path / "app.py").write_text(CONTROLLER)
    words = "run", "sdn", "--app", "app.py", "--topology", "single:2", "--count", 1, "--seed", 1
    run_python(["-m", "demi", *options, *words], tmp_path)
    assert real.exists() == is_kept
