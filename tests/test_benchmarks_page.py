"""The page of benchmarks is generated from a short list of results, and the README quotes only those.

`python tests/test_benchmarks_page.py` rewrites the page.
"""

import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).parents[1]
RESULTS = ROOT / "docs/measurements/results.toml"
PAGE = ROOT / "docs/project/benchmarks.md"
MAX_ROWS = 15
MAX_WORDS = 1500
INTRODUCTION = """\
# Benchmarks

<!-- Generated from docs/measurements/results.toml by tests/test_benchmarks_page.py. -->

Times are the CPU time of demi and all programs, on shared two-core x86-64 Linux machines whose speed \
differs by a factor of two or more. Each figure holds for the release that is named with it. The first lines \
of each [script](../../benchmarks/README.md) give its method. Judgments of findings are model-labelled.
"""
NUMBER = re.compile(r"\d+(?:[.,]\d+)*")


@dataclass(frozen=True, kw_only=True)
class Row:
    question: str
    result: str
    caveat: str
    release: str
    peer: str = ""
    command: str = ""
    method: str = ""

    @property
    def anchor(self):
        return re.sub(r"[^\w\- ]", "", self.question.lower()).replace(" ", "-")

    def format(self):
        origin = f"Measured on {self.release} with `benchmarks/{self.command}`."
        if not self.command:
            origin = f"Measured on {self.release}, without a script that repeats it. {self.method}"
        findings = " ".join(filter(None, (self.result, self.peer)))
        return f"\n## {self.question}\n\n{findings}\n\n- {self.caveat}\n- {origin}\n"


ROWS = [Row(**fields) for fields in tomllib.loads(RESULTS.read_text("utf-8"))["row"]]


def format_page():
    return INTRODUCTION + "".join(row.format() for row in ROWS)


def list_claims():
    """Return each item of the README's section on results, with the rows to which it links."""
    readme = (ROOT / "README.md").read_text("utf-8")
    section = readme.split("\n## What to expect\n")[1].split("\n## ")[0]
    items = [line for line in section.splitlines() if line]
    return [(item, [row for row in ROWS if f"#{row.anchor})" in item]) for item in items]


def test_the_page_is_current():
    assert PAGE.read_text("utf-8") == format_page(), "run python tests/test_benchmarks_page.py"


def test_the_page_does_not_grow():
    assert len(ROWS) <= MAX_ROWS, "let the new row replace one"
    assert len(format_page().split()) <= MAX_WORDS, "move a method into its script's docstring"


def test_a_row_has_a_script_unless_the_readme_rests_on_it():
    cited = {row for _, rows in list_claims() for row in rows}
    for row in ROWS:
        if row.command:
            assert (ROOT / "benchmarks" / row.command.split()[0]).is_file(), row.question
            assert not row.method, f"its script's docstring has the method: {row.question}"
        else:
            assert row.method and row in cited, row.question


def test_the_readme_quotes_only_the_figures_of_the_rows_that_it_links_to():
    claims = list_claims()
    assert claims
    for claim, rows in claims:
        assert rows, f"link this to its row: {claim}"
        measured = {number for row in rows for number in NUMBER.findall(row.format())}
        assert set(NUMBER.findall(re.sub(r"\]\(.*?\)", "", claim))) <= measured, claim


if __name__ == "__main__":
    PAGE.write_text(format_page(), "utf-8")
