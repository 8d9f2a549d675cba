"""The formats for CI services keep a user's text as text, and agree with the exit code."""

import json
from xml.etree import ElementTree

import pytest

TARGET = """
import demi

class Store(demi.Node):
    def __init__(self):
        self.key = ""

    def on_message(self, ctx, sender, msg):
        self.key = msg

target = demi.actors("text", {{"n1": Store, "n2": Store}})

@target.input("n1", "n2")
def put():
    return {key!r}

@target.invariant
def is_empty(view):
    if key := view["n1"].key:
        return demi.Detail(("n1",), f"the key {{key}} was stored", severity=demi.Severity.{severity})
"""


def search(demi, key="a", severity="FAILURE", options=()):
    demi.write("target.py", TARGET.format(key=key, severity=severity))
    return demi("fuzz", "target.py", "--seed", 1, "-n", 20, "-j", 1, "--out", "found", *options)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("key", "written"),
    [("[a](https://example.org) {0} \\", r"\[a\](https://example.org) {{0}} \\"), ("(a)", "(a)")],
)
def test_sarif_makes_neither_a_link_nor_a_placeholder_of_a_users_text(demi, key, written):
    search(demi, key)
    (result,) = json.loads(demi("export", 1, "--to", "sarif").out)["runs"][0]["results"]
    assert f"the key {written} was stored" in result["message"]["text"]
    assert "[a](" not in json.dumps(result)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("severity", "options", "code"),
    [("FAILURE", (), 1), ("POSSIBLE", (), 5), ("NOTE", (), 0), ("NOTE", ("--strict",), 1)],
)
def test_junit_fails_if_and_only_if_the_search_does(demi, severity, options, code):
    assert search(demi, severity=severity, options=options).code == code
    for place in "found", 1:
        report = ElementTree.fromstring(demi("export", place, "--to", "junit", *options).out)
        assert report.findall(".//testcase") and bool(report.findall(".//failure")) == bool(code)
