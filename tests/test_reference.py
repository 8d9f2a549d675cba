"""The references that can be read in a clone are complete.

`python tests/test_reference.py` rewrites that of the API.
"""

import inspect
import re
from dataclasses import fields
from pathlib import Path

import pytest

import demi
from demi.servers import toml_targets

ROOT = Path(__file__).parents[1]
API = ROOT / "docs/reference/python-api.md"
TABLE = re.compile(r"(?<=<!-- names -->\n).*(?=<!-- end of names -->)", re.S)
DESCRIBED_ELSEWHERE = {
    "demi.authoring.faults": "[Inputs and faults](../targets/faults.md#fault-reference)",
    "demi.authoring.call_properties": "[Properties of calls](../targets/service-calls.md)",
    "demi.history.": "[Histories, their models and their checks](../targets/histories.md)",
    "demi.core.errors": "Errors, and their [exit codes](commands.md#exit-codes)",
    "demi.interpose.framing": "[Framings of protocols](protocols.md)",
}
"""The modules whose names another page describes, and so are only listed."""


def link(module, name):
    return f"[`{name}`](../../{module.replace('.', '/')}.py)"


def describe(module, name):
    value = getattr(demi, name)
    is_definition = inspect.isfunction(value) or inspect.isclass(value)
    summary = " ".join(((is_definition and value.__doc__) or "").partition("\n\n")[0].split())
    return f"| {link(module, name)} | {summary.replace('|', '&#124;')} |\n"


def with_current_names(page):
    public = [(module, name) for module, names in demi._NAMES.items() for name in names.split()]
    public.sort(key=lambda one: one[1].lower())
    rows = [describe(*one) for one in public if not one[0].startswith((*DESCRIBED_ELSEWHERE,))]
    text = "\n| Name | What it is |\n|---|---|\n" + "".join(rows)
    for prefix, title in DESCRIBED_ELSEWHERE.items():
        links = ", ".join(link(*one) for one in public if one[0].startswith(prefix))
        text += f"\n{title}: {links}.\n"
    return TABLE.sub(lambda _: f"{text}\n", page)


@pytest.mark.slow
def test_the_table_of_public_names_is_current():
    page = API.read_text("utf-8")
    assert "[`replicated`]" in page
    assert page == with_current_names(page), "run python tests/test_reference.py"


def test_every_key_of_a_toml_target_is_described():
    keys = {*toml_targets._TOP, *toml_targets._SERVER, *toml_targets._WORKLOAD}
    keys.update(*toml_targets._FIELDS.values(), (field.name for field in fields(demi.Action)))
    page = (ROOT / "docs/reference/toml-targets.md").read_text("utf-8")
    assert keys - {*re.findall(r"`\[?(\w+)", page)} == set()


def test_the_index_of_the_examples_has_each():
    index = (ROOT / "examples/README.md").read_text("utf-8")
    names = {path.name for path in (ROOT / "examples").glob("[a-z]*")} - {"traces"}
    assert names == {*re.findall(r"\]\((\w[\w.]*)\)", index)}


def test_the_index_of_the_benchmarks_has_each():
    folder = ROOT / "benchmarks"
    index = (folder / "README.md").read_text("utf-8")
    names = {path.relative_to(folder).as_posix() for path in folder.glob("[a-z]*/[a-z]*")}
    assert names == {*re.findall(r"\]\((\w+/[\w.]+)\)", index)}


if __name__ == "__main__":
    API.write_text(with_current_names(API.read_text("utf-8")), "utf-8")
