"""The first screen of each kind of finding, its keys, and source files that are not what a trace says.

`findings/` holds traces of the projects in `tests/contract`, with the sources as they were recorded.
"""

from __future__ import annotations

import gzip
import json
import re
from dataclasses import replace
from pathlib import Path

import pytest
from viewing import RAFT, ROOT, Session, drive, kept, screen

from demi.cli.commands.view import ViewRequest
from demi.core.invariant import Detail, Verdict, Violation
from demi.core.secrets import Masker
from demi.export import html
from demi.export.registry import FORMATS
from demi.export.steps import Source
from demi.render.cause import find_cause, with_deciding_step
from demi.render.cells import UNICODE, plan_layout
from demi.render.lanes import Painter
from demi.render.source import SourceReader
from demi.render.timeline import Story
from demi.trace.clusters.sequence import CausalSequence, SequenceRow, with_sequence
from demi.trace.codec import digest, load, save
from demi.trace.locations import CHANGED, MISSING, SourceLine
from demi.trace.model import Entry, Footer, RunHeader, Trace
from demi.trace.reader import TraceFile
from demi.viewer.editor import editor_command
from demi.viewer.layout import PANES, STEPS, Needs, plan_panes

FINDINGS = Path(__file__).parent / "findings"
SDN, CLUSTER, FLAKY = (FINDINGS / f"{name}.jsonl.gz" for name in ("sdn", "cluster", "test-python"))


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    folder = tmp_path / "project"
    folder.mkdir()
    for source in FINDINGS.glob("*.txt"):
        (folder / source.stem).write_bytes(source.read_bytes())
    monkeypatch.chdir(folder)
    return folder


@pytest.mark.slow
@pytest.mark.parametrize("size", [(80, 24), (160, 50)])
@pytest.mark.parametrize("path", [SDN, CLUSTER, FLAKY], ids=["sdn", "cluster", "flaky"])
def test_the_first_screen_has_the_violation_the_cause_and_the_inputs(
    path: Path, size: tuple[int, int]
) -> None:
    text = screen(path, (), size)
    facts = (
        ("│ lead    ", "│ needs   one cut") if path == CLUSTER else ("│ cause   step", "│ inputs  ")
    )
    for part in ("VIOLATED", *facts, "▶", " q quit "):
        assert part in text
    kept(f"{path.name.partition('.')[0]}-{size[0]}x{size[1]}", text)


@pytest.mark.parametrize(
    ("path", "basis", "code"),
    [
        (SDN, "entry", "self.install(datapath, 1, match, out)"),
        (CLUSTER, "unsent", "with socket.create_connection((host, PORT), timeout=1) as peer:"),
        (FLAKY, "held", 'write("first", seen + 1)'),
    ],
    ids=["sdn", "cluster", "flaky"],
)
def test_the_stored_step_is_the_computed_one_and_no_part_of_the_digest(
    path: Path, basis: str, code: str
) -> None:
    trace = load(path)
    stored = find_cause(trace).deciding
    assert (stored.basis, stored.line.text) == (basis, code)
    before = digest(trace)
    del trace.footer.extra["deciding"]
    assert find_cause(trace).deciding == stored
    assert digest(trace) == digest(with_deciding_step(trace)) == before


def test_a_failed_connection_is_not_the_cause_of_a_value_that_no_server_has() -> None:
    trace = load(CLUSTER)
    del trace.footer.extra["deciding"]
    violation = trace.violation
    everywhere = replace(violation, detail=replace(violation.detail, key="never read/hang"))
    deciding = find_cause(
        replace(trace, footer=replace(trace.footer, violation=everywhere))
    ).deciding
    assert deciding is None or deciding.label == "lead"


def test_an_early_trace_gets_its_cause_or_says_that_it_has_none() -> None:
    early = load(ROOT / "traces/sdn/R2.min.jsonl")
    assert early.entries[find_cause(early).deciding.step - 1].name.label == "flow_mod"
    unexplained = ROOT / "traces/sdn/memory-leak.min.jsonl"
    assert find_cause(load(unexplained)).deciding is None
    assert "demi does not know which step" in screen(unexplained)


@pytest.mark.slow
def test_a_flow_entry_leads_to_its_message_and_its_line(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("VISUAL", "vi")

    async def play(session: Session) -> None:
        await session.press("G", "4")
        assert "port 1 is down" in session.text()
        await session.press("j", "j", "i")
        assert session.model.entry_at(session.model.step).id == "c1>s1:flow_mod#1"
        assert "▶40" in session.text()
        await session.press("right_square_bracket")
        assert "▶63" in session.text()
        await session.press("o")
        assert f"vi +63 {Path.cwd().resolve()}/my_openflow_program.py" in session.model.note
        assert " q quit " in session.text(), "a note leaves the key bar in place"

    drive(SDN, play)


@pytest.mark.slow
def test_folds_open_one_at_a_time_and_threads_give_way_to_steps() -> None:
    async def folds(session: Session) -> None:
        await session.press("z")  # The first screen has the story in brief, without folds.
        await session.press("M")  # The messages would take the place of the fold.
        rows = len(session.model.rows)
        await session.press("k", "k", "enter")
        assert len(session.model.rows) == rows + 24
        await session.press("x")
        assert len(session.model.rows) == rows

    async def threads(session: Session) -> None:
        assert "Thread-2" in session.text() and session.model.steps > 10
        await session.press("t")
        assert (session.model.step, session.model.steps) == (2, 3)

    drive(CLUSTER, folds)
    drive(FLAKY, threads)


@pytest.mark.slow
@pytest.mark.parametrize("size", [(80, 24), (30, 8)])
def test_every_pane_has_an_ascii_form_also_in_a_tiny_terminal(size: tuple[int, int]) -> None:
    async def play(session: Session) -> None:
        for number in "13452":
            await session.press(number)
            assert session.text().isascii()
            assert f"#= [{number}] " in session.text()
            assert " ? help " in session.text()

    drive(SDN, play, size, ViewRequest(plain=True))


def test_a_step_that_has_not_been_read_has_no_time() -> None:
    story = Story(TraceFile(CLUSTER))
    last = len(story.source)
    painter = Painter(story.source.header, last, None, 160, UNICODE, False, (), has_times=True)
    assert not re.search(r"\d\.\d+s", painter.step(last, *story.read_step(last)).text)
    story.advance(last)
    assert re.search(r"[1-9]\d*\.\d+s", painter.step(last, *story.read_step(last)).text)
    story.source.close()


def test_long_labels_yield_to_the_sentences_of_a_causal_sequence() -> None:
    def cells_for_text(has_notes: bool) -> int:
        labels = [(40, ("n1", "n2"))]
        layout = plan_layout(160, ("n1", "n2", "n3", "n4"), labels, 999, has_notes=has_notes)
        assert layout.wide
        return layout.cells - layout.side

    assert cells_for_text(False) < 80 <= cells_for_text(True)


@pytest.mark.slow
def test_the_stack_takes_the_place_of_a_missing_file(project: Path) -> None:
    (project / "my_openflow_program.py").unlink()
    text = screen(SDN)
    assert "self.install(datapath, 1, match, out)" in text.partition(MISSING)[2]
    assert "my_openflow_program.py:40 in Learning.install" in text


def test_panes_fill_every_terminal_without_overlap() -> None:
    for width in range(20, 220, 13):
        for height in range(5, 70):
            boxes = plan_panes((width, height), PANES, "details", Needs(100, 12, 30))
            assert sum(box.width * box.height for box in boxes) == width * (height - 2)
            assert next(box for box in boxes if box.pane == STEPS).height >= 3


def test_a_changed_or_missing_file_is_named_and_not_shown(project: Path) -> None:
    frame, file = find_cause(load(SDN)).deciding.line, project / "my_openflow_program.py"
    source = file.read_text()
    file.write_text(f"\n\n{source}")
    assert SourceReader(Masker()).listing(frame).line == frame.line + 2
    file.write_text(source.replace("1, match, out", "2, match, out"))
    assert SourceReader(Masker()).listing(frame)[2:4] == ((), CHANGED)
    file.unlink()
    assert SourceReader(Masker()).listing(frame)[2:4] == ((), MISSING)
    assert MISSING in screen(SDN)


@pytest.mark.parametrize("external", [False, True])
@pytest.mark.parametrize(
    "name", ["../out.py", "{outside}", "link.py", ".hidden/a.py", "keys.txt", "a\0.py"]
)
def test_a_trace_cannot_name_a_file_outside_the_source(
    project: Path, name: str, external: bool
) -> None:
    outside = project.parent / "out.py"
    (project / ".hidden").mkdir()
    for file in (outside, project / ".hidden/a.py", project / "keys.txt"):
        file.write_text("known\nprivate\n")
    (project / "link.py").symlink_to(outside)
    frame = SourceLine(name.format(outside=outside), 1, "", "known", external)
    assert SourceReader(Masker()).listing(frame)[2:] == ((), MISSING, None)


def test_a_page_quotes_source_as_text_without_its_secrets(project: Path) -> None:
    file = project / "my_openflow_program.py"
    hostile = """macs[frame.src] = port; PASSWORD = "hunter2hunter2"  # </script>\x1b[2J marker"""
    file.write_text(file.read_text().replace("macs[frame.src] = port", hostile))
    page = FORMATS["html"].write(Source(load(SDN)))
    assert "marker" in page
    assert "hunter2" not in page and "\x1b" not in page
    assert page.count("</script>") == FORMATS["html"].write(
        Source(load(RAFT / "raft-45.min.jsonl"))
    ).count("</script>")


@pytest.mark.slow
@pytest.mark.parametrize("path", [SDN, CLUSTER, FLAKY], ids=["sdn", "cluster", "flaky"])
def test_recorded_lines_stay_text_without_their_secrets(path: Path, project: Path) -> None:
    """Every recorded line of source gets a password, markup and a terminal's escape code."""
    hostile = json.dumps("""token = "hunter2hunter2" # <img src=x>\x1b[2J """)[:-1]
    *lines, footer = gzip.decompress(path.read_bytes()).decode().splitlines(keepends=True)
    frame = re.compile(r'("function":"[^"]*","text":)"')
    changed = project / "changed.jsonl"
    changed.write_text(frame.sub(lambda match: match[1] + hostile, "".join([*lines, footer])))
    source = Source(load(changed))
    shown = {name: FORMATS[name].write(source) for name in ("html", "text", "mermaid", "sarif")}
    shown["viewer"] = screen(changed, (), (160, 50))
    assert "<img src=x>" in shown["viewer"] and "<img" not in shown["html"]
    assert [name for name, text in shown.items() if "hunter2" in text or "\x1b" in text] == []


def test_a_stored_sentence_holds_no_part_of_a_secret() -> None:
    body = {"padding": "x" * 50, "access_token": "hunter2" * 9}
    entries = Entry("a>b:GET#1"), Entry("b>a:200#1", "a>b:GET#1", {"body": body})
    violation = Violation("Linearizability", Detail(("b",), "a stale read"), 1)
    footer = Footer(Verdict.VIOLATED, "violation", 2, violation)
    stored = with_deciding_step(Trace(RunHeader("t", {}, ("a", "b")), entries, footer))
    what = find_cause(stored).deciding.what
    assert what.startswith("b answers the request GET with") and "hunter" not in what


def test_the_editor_gets_the_line_in_its_own_syntax(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("VISUAL", "code --wait")
    assert editor_command(Path("/a b.py"), 3) == ["code", "--wait", "--goto", "/a b.py:3"]
    monkeypatch.setenv("VISUAL", "'unclosed")
    assert editor_command(Path("/a.py"), 3) == []


def test_a_page_of_threads_has_their_legend() -> None:
    page = html.write(Source(load(FLAKY), "flaky.jsonl"))
    assert "thread is held, or resumes" in page and "message delivered" not in page


def test_a_sequence_without_a_line_gets_the_room_and_no_binary_data(tmp_path: Path) -> None:
    vote = {"data": "0100000000000000" * 2, "to": "votes", "term": 2}
    entries = tuple(
        Entry(f"b>a:PUB votes#{nth}", msg=vote, log=(f"leads term {nth}",)) for nth in range(1, 41)
    )
    footer = Footer(
        Verdict.VIOLATED, "violation", 40, Violation("kept", Detail(("a",), "lost"), 39)
    )
    rows = (SequenceRow(step, "deciding", lines=(0,)) for step in (10, 20, 30))
    trace = Trace(RunHeader("t", {}, ("a", "b")), entries, footer)
    save(with_sequence(trace, CausalSequence((*rows,))), path := tmp_path / "votes.jsonl")
    first = screen(path)
    assert "step 10: a gets PUB votes (term=2) from b, and logs: leads term 10" in first
    assert "leads term 30" in first and "0100" not in first and " details " not in first
    assert " details step 10" in screen(path, ["5"])
    assert "data: <16 bytes>" in screen(path, ["z"], (160, 50))
