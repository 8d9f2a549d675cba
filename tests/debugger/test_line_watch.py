"""`demi watch --line` on recorded runs of small programs, through the command line."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import chdir
from dataclasses import replace
from pathlib import Path

import drawn_values
import pytest
from elftools.elf.elffile import ELFFile
from marks import short_and_long
from msgspec import structs
from needs import require
from starter import run_demi

from demi.cli.line_watching import StoryStep, select_story_steps
from demi.core.errors import UsageError
from demi.debugger.line_watch.question import Hit, HitLog, Place, Question
from demi.debugger.line_watch.read_only import make_read_only
from demi.debugger.line_watch.rows import fold, format_lines
from demi.debugger.native import frames_of
from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
from demi.interpose.processes.languages.elf import ElfFile
from demi.interpose.processes.languages.go_stack import line_table
from demi.interpose.processes.languages.statement_marks import list_statements
from demi.scheduler.execute import Subject
from demi.scheduler.replay import Driver
from demi.trace.codec import save

TARGET = """\
import demi

server = demi.Server({command!r}, folder=".")
target = demi.processes("tally", {{"n": server, "m": server}}, faults=["crash"])


@target.input("n", "m", text=["1"])
def say(text):
    return text
"""
EVENTS = "n 2", "m 3", "n 7", "crash n", "restart n", "n 4", "n 0"


class Recorded:
    """A folder with a program of `watched/` and a recorded run of two nodes."""

    def __init__(self, folder, command, *builds, events=EVENTS):
        require("ptrace")
        self.folder = folder
        shutil.copytree(Path(__file__).with_name("watched"), folder, dirs_exist_ok=True)
        for build in builds:
            subprocess.run(build.split(), cwd=folder, check=True)
        (folder / "target.py").write_text(TARGET.format(command=command))
        with chdir(folder):
            target = load_target("target.py", read_configuration(folder)).target
            with Subject(target, dict(target.defaults)) as subject:
                driver = Driver(subject)
                for nth, event in enumerate(events, 1):
                    first, second = event.split()
                    if second.isdigit():
                        driver.take(f"ext:say({first})#{nth}", {"text": second})
                    else:
                        driver.take(f"ext:{first}({second})#{nth}")
                self.trace = driver.trace()
        save(self.trace, folder / "run.jsonl")

    def run(self, *words, trace="run.jsonl", environment=os.environ):
        command = ["--json", words[0], trace, "--target", "target.py", *words[1:]]
        done = run_demi(command, self.folder, environment)
        return done.returncode, [json.loads(line) for line in done.stdout.splitlines()]

    def watch(self, place, *words):
        """Return the messages of a watch that has left the run as it was."""
        code, messages = self.run("watch", "--line", place, *words)
        assert code == 0, messages
        assert next(one["same_output"] for one in messages if "same_output" in one), messages
        return messages

    def rows(self, place, *words, key="values"):
        rows = [one for one in self.watch(place, *words) if one["type"] == "line"]
        return [(one["step"], one["node"], *_listed(one[key])) for one in rows]

    def refusal(self, place, *words, **options):
        code, messages = self.run("watch", "--line", place, *words, **options)
        (error,) = [one for one in messages if one["type"] == "error"]
        assert code == 2
        return f"{error['what']}; {error['remedy']}"


def _listed(found):
    return found.values() if isinstance(found, dict) else found


@pytest.fixture(scope="module")
def c(tmp_path_factory):
    require("cc", "gdb")
    builds = "cc -g -o tally tally.c -ldl", "cc -g -shared -fPIC -o libweights.so weights.c"
    return Recorded(tmp_path_factory.mktemp("c"), "./tally", *builds)


@pytest.fixture(scope="module")
def go(tmp_path_factory):
    require("go", "gdb")
    build = "go build -o tally tally.go"
    return Recorded(tmp_path_factory.mktemp("go"), "./tally", build, events=EVENTS[:3])


@pytest.fixture(scope="module")
def stripped_go(tmp_path_factory):
    require("go")
    build = "go build -ldflags=-s -o tally tally.go"
    return Recorded(tmp_path_factory.mktemp("go"), "./tally", build, events=EVENTS[:3])


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    return Recorded(tmp_path_factory.mktemp("python"), f"{sys.executable} tally.py")


@pytest.mark.slow
def test_values_come_from_all_nodes_restarts_and_children_with_the_faults_between_them(c):
    messages = c.watch("tally.c:16", "amount", "tally->total")
    rows = [
        (one["step"], one["node"], *one["values"].values()) for one in messages if "lines" in one
    ]
    assert rows == [
        (1, "n", "2", "2"),
        (2, "m", "3", "3"),
        (3, "n", "70", "70"),
        (6, "n", "4", "4"),
        (7, "n", "0", "4"),
        (7, "n", "4", "8"),
    ]
    order = [(one["step"], one["type"]) for one in messages if "step" in one]
    assert order[4:9] == [(3, "note"), (3, "line"), (4, "note"), (5, "note"), (6, "note")]


@pytest.mark.slow
def test_a_condition_a_node_and_a_range_of_steps_select_visits(c):
    assert c.rows("tally.c:16", "amount", "--if", "amount % 2") == [(2, "m", "3")]
    narrowed = "--node", "n", "--from", "2", "--to", "6"
    assert c.rows("tally.c:16", "amount", *narrowed) == [(3, "n", "70"), (6, "n", "4")]


@pytest.mark.slow
def test_a_function_shows_its_lines_and_a_library_its_values(c):
    assert c.rows("tally.c:add", "--to", "3", key="lines") == [
        (1, "n", 11, 13, 15, 16, 17),
        (2, "m", 11, 13, 15, 16, 17),
        (3, "n", 11, 13, 14, 15, 16, 17),
    ]
    assert c.rows("weights.c:3", "weight", "tallies[0].total") == [(3, "n", "70", "2")]


@pytest.mark.slow
def test_the_changes_of_a_field_have_their_callers_for_each_object(c):
    messages = c.watch("tally.c:11", "tally->total", "--writes", "--node", "n")
    rows = [one for one in messages if one.get("stack")]
    changes = [(one["step"], one["object"], one["values"]["tally->total"]) for one in rows]
    assert changes == [(1, 1, "2"), (3, 2, "70"), (6, 1, "4"), (7, 1, "8")]
    assert rows[0]["stack"] == ["add (tally.c:15)", "main (tally.c:23)"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["tally.c:8"], "the nearest line with code is 11"),
        (["tally.c:sub"], "has no function sub"),
        (["other.c:8"], "no program on n, m has code"),
        (["tally.c:15", "amuont"], "its local variables are tally, amount, weigh"),
        (["tally.c:15", "tally->total = 5"], "could change the program"),
        (["tally.c:15", "--if", "weigh(1)"], "could change the program"),
        (["tally.c:15", "amount", "--writes"], "is a local variable"),
        (["tally.c:15", "--steps", "2"], "no numbered story"),
        (["Tally.java:15"], "jhsdb"),
    ],
)
def test_bad_input_gets_its_cause_and_remedy(c, words, said):
    assert said in c.refusal(*words)


@pytest.mark.slow
def test_a_missing_gdb_is_named(c):
    assert "apt-get install gdb" in c.refusal(
        "tally.c:15", environment={**os.environ, "PATH": "/none"}
    )


@pytest.mark.slow
def test_other_output_is_reported_before_the_rows(c):
    first, *others = c.trace.entries
    edited = replace(c.trace, entries=(structs.replace(first, log=("9 9",)), *others))
    save(edited, c.folder / "edited.jsonl")
    _, messages = c.run("watch", "--line", "tally.c:15", trace="edited.jsonl")
    assert (messages[0]["about"], messages[0]["expected"], messages[0]["got"]) == (
        "differs",
        "9 9",
        "2 0",
    )
    assert messages[-2]["same_output"] is False


@pytest.mark.slow
@pytest.mark.needs("cc", "gdb")
def test_a_line_that_runs_a_million_times_ends_at_the_limit(tmp_path):
    builds = "cc -g -O2 -o tally tally.c -ldl", "cc -shared -fPIC -o libweights.so weights.c"
    busy = Recorded(tmp_path, "./tally", *builds, events=["n 99"])
    messages = busy.watch("tally.c:16", "weigh", "--limit", "50")
    assert [one["count"] for one in messages if one["type"] == "line"] == [50]
    assert "build without optimization" in messages[-3]["text"]
    assert messages[-2]["complete"] is False and "--limit" in messages[-2]["text"]


@pytest.mark.slow
@pytest.mark.needs("cc")
def test_missing_symbols_are_named(tmp_path):
    stripped = Recorded(tmp_path, "./tally", "cc -s -o tally tally.c -ldl", events=["n 1"])
    assert "no debug symbols in tally; build it with -g" in stripped.refusal("tally.c:15")


@pytest.mark.slow
def test_go_shows_fields_lengths_and_maps(go):
    rows = go.rows("tally.go:26", "amount", "len(t.seen)", "votes", "--node", "n")
    assert [row[:4] for row in rows] == [(1, "n", "2", "1"), (3, "n", "7", "2")]
    assert '["north"] = 41' in rows[0][4]


@pytest.mark.slow
def test_a_slice_changes_at_once(go):
    rows = go.rows("tally.go:20", "t.seen", "--writes", "--node", "n")
    assert [row[2] for row in rows[1:]] == ["[]int of length 1", "[]int of length 2"]


@pytest.mark.slow
@pytest.mark.parametrize("program", ["go", "stripped_go"])
def test_go_shows_the_lines_of_a_function_even_without_symbols(program, request):
    rows = request.getfixturevalue(program).rows("tally.go:add", "--node", "n", key="lines")
    small, large = ({*row[2:]} for row in rows)
    assert {20, 21, 22, 25, 26, 27} <= small and large - small == {23}


@pytest.mark.slow
@pytest.mark.needs("gdb")
def test_gdb_stops_at_a_line_of_stripped_go_and_names_its_stack(stripped_go):
    _, messages = stripped_go.run(
        "debug", "--node", "n", "--break", "tally.go:22:2", "--do", "bt 2"
    )
    text = messages[-2]["text"]
    assert text.rpartition("step ")[2].startswith("3 of 3")
    assert frames_of(text) == ("main.(*tally).add (tally.go:22)", "main.main (tally.go:35)")


@pytest.mark.slow
def test_gdb_prints_maps_and_goroutines(go):
    commands = "--do", "print main.votes", "--do", "info goroutines"
    _, messages = go.run("debug", "--break", "tally.go:23", *commands)
    assert '["north"] = 41' in messages[-2]["text"] and "1 running" in messages[-2]["text"]


@pytest.mark.slow
@pytest.mark.parametrize("options", ["-g", "-gdwarf-4 -gdwarf64 -gno-as-loc-support"])
def test_the_marked_statements_are_those_that_pyelftools_reads(c, options):
    subprocess.run(f"cc {options} -o marked tally.c -ldl".split(), cwd=c.folder, check=True)
    with open(c.folder / "marked", "rb") as file:
        dwarf = ELFFile(file).get_dwarf_info()
        programs = map(dwarf.line_program_for_CU, dwarf.iter_CUs())
        rows = [entry.state for program in programs for entry in program.get_entries()]
    marked = {row.address for row in rows if row and row.is_stmt and not row.end_sequence}
    assert list_statements(ElfFile(str(c.folder / "marked"))) == sorted(marked) != []


@pytest.mark.slow
def test_leads_break_where_gdb_does_in_go(go):
    elf = ElfFile(str(go.folder / "tally"))
    table = line_table(elf)
    lines = table.find_lines(
        table.list_own_ranges(table.spans()["main.(*tally).add"][0]), list_statements(elf)
    )
    for line in 20, 22:  # Their lowest addresses reload a register on a slow path.
        words = ["gdb", "-nx", "-batch", "-ex", f"break tally.go:{line}", "tally"]
        said = subprocess.run(words, cwd=go.folder, capture_output=True, text=True, check=True)
        assert lines[int(re.search(r"at (0x\w+)", said.stdout)[1], 16)] == line


@pytest.mark.slow
@pytest.mark.needs("cc", "gdb")
def test_a_breakpoint_is_reached_after_a_crash_and_on_another_node(tmp_path):
    builds = "cc -g -o tally tally.c -ldl", "cc -shared -fPIC -o libweights.so weights.c"
    recorded = Recorded(tmp_path, "./tally", *builds, events=["crash n", "restart n", "n 7", "m 1"])
    code, messages = recorded.run("debug", "--break", "tally.c:14", "--do", "print amount")
    assert (code, messages[-2]["node"]) == (0, "n") and "$1 = 7" in messages[-2]["text"]
    code, messages = recorded.run("debug", "--node", "m", "--break", "tally.c:14")
    assert code == 2 and "does not reach" in messages[-2]["what"]


@pytest.mark.slow
def test_stripped_go_says_how_to_get_values(stripped_go):
    assert "without -s and -w" in stripped_go.refusal("tally.go:26", "amount")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("build", "file", "field"),
    [
        pytest.param(
            "c++ -g -o tally tally.cpp", "tally.cpp", "seen", marks=pytest.mark.needs("cc")
        ),
        pytest.param("rustc -g tally.rs", "tally.rs", "self.seen", marks=pytest.mark.needs("rust")),
    ],
)
@pytest.mark.needs("gdb")
def test_cpp_and_rust_show_their_containers(tmp_path, build, file, field):
    recorded = Recorded(tmp_path, "./tally", build, events=["n 2", "n 7"])
    size = "size" if field == "seen" else "len"
    row = recorded.rows(f"{file}:8", field, f"{field}[1] * 2", f"{field}.{size}() - 3")[-1]
    assert "{2, 7}" in row[2] and row[3] == "14"
    assert row[4] == str(2**64 - 1) if size == "size" else "overflows" in row[4]
    assert {7, 8} <= {*recorded.rows(f"{file}:add", key="lines")[0][2:]}


@pytest.mark.slow
def test_python_shows_the_recorded_values_of_all_threads(python):
    logged = [entry.log[0].split()[0] for entry in python.trace.entries if "say" in entry.id]
    rows = python.rows("tally.py:20", "ticket", "self.__total", "self.seen[1]")
    assert [row[2] for row in rows] == logged
    assert [row[3] for row in rows] == ["2", "3", "70", "4", "4"]
    assert rows[0][4] == "<KeyError: 1>"


@pytest.mark.slow
def test_python_shows_lines_and_changes(python):
    lines = python.rows("tally.py:Tally.add", "--from", "3", "--to", "6", key="lines")
    assert lines == [(3, "n", 16, 17, 18, 19, 20), (6, "n", 16, 17, 19, 20)]
    words = "self.__total", "--writes", "--if", "amount != 3"
    rows = [one for one in python.watch("tally.py:16", *words) if one.get("stack")]
    changes = [(one["step"], one["object"], *one["values"].values()) for one in rows]
    assert changes == [(1, 1, "2"), (3, 2, "70"), (6, 1, "4")]
    assert {one["stack"][0] for one in rows} == {"add (tally.py:19)"}


@pytest.mark.slow
def test_python_refuses_what_only_the_objects_reveal(python):
    assert "uses up a TextIOWrapper" in python.refusal("tally.py:20", "list(sys.stdin)")
    assert "nearest line with code is 20" in python.refusal("tally.py:21")


def find_mark(file, mark):
    """Return the place of the line of a program in `watched/` that ends with a word."""
    lines = (Path(__file__).with_name("watched") / file).read_text().splitlines()
    return f"{file}:{next(n for n, line in enumerate(lines, 1) if line.endswith(mark))}"


def list_changes(recorded, place, expression):
    rows = [row for row in recorded.watch(place, expression, "--writes") if row.get("stack")]
    return [(row["values"][expression], row["stack"][0].split()[0]) for row in rows]


@pytest.fixture(scope="module")
def go_rules(tmp_path_factory):
    require("go", "gdb")
    build = "go build -gcflags=-N -o rules rules.go"
    return Recorded(tmp_path_factory.mktemp("go"), "./rules", build, events=["n 2"])


@pytest.fixture(scope="module")
def c_rules(tmp_path_factory):
    require("cc", "gdb")
    build = "cc -g3 -o rules rules.c"
    return Recorded(tmp_path_factory.mktemp("c"), "./rules", build, events=["n 1", "n 2"])


@pytest.fixture(scope="module")
def python_rules(tmp_path_factory):
    command = f"{sys.executable} -S rules.py"
    return Recorded(tmp_path_factory.mktemp("python"), command, events=["n 1"])


@pytest.mark.slow
@pytest.mark.always
@pytest.mark.parametrize("count", short_and_long(120, 1000))
@pytest.mark.parametrize("language", drawn_values.LANGUAGES)
def test_drawn_expressions_have_the_values_that_the_program_prints(language, count, tmp_path):
    require("ptrace", *{"c": ["cc", "gdb"], "python": []}.get(language, [language, "gdb"]))
    result = drawn_values.compare(language, count, count, tmp_path, run_demi)
    assert result.wrong == []
    assert len(result.refused) <= count / 10 < result.right / 5


@pytest.mark.slow
def test_go_has_its_own_precedence_strings_and_constants(go_rules):
    expected = {
        "term&1 == 0": "true",
        "1<<flags-1": "7",
        "n.role": '"lead"',
        'n.role == "lead"': "true",
        "n.state == candidate": "true",
        "n.small + limit": "44",
        "n.err == nil && n.log != nil": "true",
        "n.log[1:]": "{5, 6}",
        "n.log.array[0]": "4",
        "len(n.log) < n.small": "true",
        "main.shared": "9",
        "n.vote == n.other": "true",
        "n.log[3]": "<index out of range, with length 3>",
    }
    (row,) = go_rules.rows(find_mark("rules.go", "outer"), *expected, "*n")
    assert dict(zip(expected, row[2:], strict=False)) == expected
    assert 'role = "lead",' in row[-1]


@pytest.mark.slow
def test_a_name_in_go_means_the_variable_that_the_line_sees(go_rules):
    assert go_rules.rows(find_mark("rules.go", "before"), "term")[0][2] == "2"
    assert go_rules.rows(find_mark("rules.go", "continued"), "term")[0][2] == "2"
    assert go_rules.rows(find_mark("rules.go", "inner"), "term")[0][2] == "102"
    closure = find_mark("rules.go", "closure")
    assert go_rules.rows(closure, "flags", "shared")[0][2:] == ("3", "9")
    assert "belongs to the enclosing function" in go_rules.refusal(closure, "hidden")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("n.votes[1]", "watch the whole map"),
        ("n.rol", "has no field rol"),
        ("term +", "it is incomplete"),
        ("n.err.(error)", "cannot evaluate it from"),
        ("<-done", "could change the program"),
    ],
)
def test_an_expression_is_refused_although_its_line_is_never_reached(go_rules, text, said):
    assert said in go_rules.refusal(find_mark("rules.go", "never"), text)


@pytest.mark.slow
def test_a_bit_field_changes_without_its_neighbours(c_rules):
    place = find_mark("rules.c", "start")
    assert list_changes(c_rules, place, "node.term") == [("5", "raise_term"), ("10", "raise_term")]
    assert list_changes(c_rules, place, "node.id[1]") == [
        ("1 '\\001'", "main"),
        ("2 '\\002'", "main"),
    ]


@pytest.mark.slow
def test_c_shows_macros_and_all_bytes_and_folds_only_equal_values(c_rules):
    place = find_mark("rules.c", "loop")
    texts = "node.id", "node.name", "SUM * 2", "node.term - 9 < 0", '$_streq(node.name, "n1")'
    assert c_rules.rows(place, *texts)[0][2:] == ('"\\000\\001\\000"', '"n1"', "5", "1", "1")
    assert [row[0] for row in c_rules.rows(place, "node.match")] == [1, 1, 1, 2, 2, 2]
    assert [row[0] for row in c_rules.rows(place, "node.fixed")] == [1, 2]


@pytest.mark.slow
def test_python_keeps_the_order_of_a_dictionary_and_tells_long_values_apart(python_rules):
    place = find_mark("rules.py", "loop")
    (row,) = python_rules.rows(place, "list(store.recent.keys())", "list(range(400))")
    assert row[2] == "['b', 'c', 'a']"
    assert len(python_rules.rows(place, "table")) == 3


@pytest.mark.slow
def test_a_name_in_python_means_what_the_line_sees(python_rules):
    (row,) = python_rules.rows(find_mark("rules.py", "closure"), "later", "hidden", "table[0]")
    assert [value[:10] for value in row[2:]] == ["<NameError", "<NameError", "0"]
    assert "the program's own sum" in python_rules.refusal(find_mark("rules.py", "loop"), "sum([])")


@pytest.mark.slow
def test_python_names_a_writer_only_if_it_has_seen_it(python_rules):
    assert list_changes(python_rules, find_mark("rules.py", "start"), "self.log") == [
        ("['stray']", "an"),
        ("['stray', 'own']", "tick"),
        ("['stray', 'own', 'alias']", "an"),
        ("['stray', 'own', 'alias', 'OWN']", "tick"),
    ]


@pytest.mark.parametrize(
    "text", ["log.pop()", "(x := 1)", "x = 1", "[0 for a.b in c]", "sorted(a, key=f)", "[*lines]"]
)
def test_a_python_expression_with_a_side_effect_is_refused(text):
    with pytest.raises(UsageError):
        make_read_only(text)


@pytest.mark.parametrize(
    "text", ["a.go", "a.go:", "a.go:0", "a.go:9-3", "a.go:1-9999", "a.go:f\nrun"]
)
def test_a_malformed_place_is_refused(text):
    with pytest.raises(UsageError):
        Place.parse(text)


def test_equal_rows_are_folded_for_each_node_but_not_across_a_step_of_the_story():
    log = HitLog(Question(Place("a.c", 3, 3), ["x"]))
    seen = [
        (1, "n", "0"),
        (2, "m", "0"),
        (3, "n", "0"),
        (4, "n", "1"),
        (5, "n", "0"),
        (6, "n", "0"),
    ]
    log.hits = [Hit(step, 0, node, 1, 3, (value,)) for step, node, value in seen]
    rows = [(row.hit.step, row.count) for row in fold(log, [6])]
    assert rows == [(1, 2), (2, 1), (4, 1), (5, 1), (6, 1)]


def test_a_range_of_lines_hides_no_line_that_was_skipped():
    assert format_lines([3, 5, 6, 9, 10, 4], {3, 4, 5, 6, 8, 9, 10}) == "3 5 6 9 10 4"
    assert format_lines([3, 5, 6, 9], {3, 5, 6, 8, 9}) == "3-6 9"


def test_steps_of_the_story_last_until_the_next_one_begins():
    story = [StoryStep(step, 0, "", number) for number, step in enumerate([5, 20, 30, 44])]
    question = Question(Place("a.c", 3, 3))
    ranges = [select_story_steps(question, story, text)[5:7] for text in ("1", "1-2", "3")]
    assert ranges == [(20, 29), (20, 43), (44, None)]
    with pytest.raises(UsageError):
        select_story_steps(question, story, "4")
