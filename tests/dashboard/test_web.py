"""The pages of `demi serve` over HTTP: what they show, what they change, and whom they answer."""

from __future__ import annotations

import re
import socket
import sqlite3
import time
import warnings
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
from cli.conftest import Demi, in_folder
from export.test_formats import enemy

from demi.core.clusters.guarantees import GuaranteeRow, RowState
from demi.engine.status import (
    FOLDER,
    MINIMIZING,
    SEARCHING,
    ProgressStats,
    StatusFile,
    list_running_searches,
)
from demi.store.database import Purpose, begin, open_store
from demi.store.findings import add_note, finding, mark, record, store_recheck_result
from demi.store.guarantees import LATEST_TABLES, load_tables, save_table
from demi.trace.codec import load, save

pytest.importorskip("starlette", reason="pip install 'demi-debugger[web]'")
with (
    warnings.catch_warnings()
):  # it would like a younger httpx, and works with the one that others need
    warnings.simplefilter("ignore")
    from starlette.testclient import TestClient

from demi.dashboard.application import Site, create
from demi.dashboard.hunts import Hunts, SearchMonitor
from demi.dashboard.serving import Guard
from demi.dashboard.what_if import WhatIfRunner

ROOT = Path(__file__).parent.parent.parent
HERE = "http://127.0.0.1"
RUNS = ("raft/raft-45", "raft/raft-42", "sdn/R1")


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    """A project with three findings: open, known and gone."""
    with open_store(tmp_path / ".demi") as store:
        for number, name in enumerate(RUNS, 1):
            trace = load(ROOT / f"traces/{name}.min.jsonl")
            purpose = Purpose(
                "fuzz", trace.header.target, {}, {}, trace.header.target, "", "c0ffee"
            )
            record(store, trace, begin(store, purpose, number, number), 7, number)
        mark(store, 2, True, "https://example.org/17")
        store_recheck_result(store, 3, "gone", "it does not fail", "c0ffee", 9)
    (tmp_path / "traces").mkdir()
    made = Site(
        tmp_path,
        tmp_path / ".demi",
        tmp_path / "traces",
        Hunts(tmp_path, ["raft"]),
        SearchMonitor(tmp_path / ".demi"),
        WhatIfRunner(tmp_path),
    )
    yield made
    made.hunts.close()
    made.asker.close()


@pytest.fixture
def web(site: Site) -> TestClient:
    return TestClient(Guard(create(site), site.token), HERE)


def listed(web: TestClient, query: str = "") -> list[int]:
    """The numbers of the findings on a page."""
    return [int(one) for one in re.findall(r'href="/findings/(\d+)"', web.get(f"/{query}").text)]


# ---- findings


def test_findings_are_listed_by_state_target_and_words(web: TestClient) -> None:
    assert listed(web) == [3, 2, 1]
    assert listed(web, "?state=open") == [1]
    assert listed(web, "?state=known") == [2]
    assert listed(web, "?state=gone") == [3]
    assert listed(web, "?target=raft") == [2, 1]
    assert listed(web, "?words=BOTH+leader") == [1]
    assert listed(web, "?words=%27%3B--") == []
    page = web.get("/").text
    assert "all 3" in page and "open 1" in page and "gone 1" in page
    for picture in re.findall(r'src="(/small/[^"]+)"', page):
        drawn = web.get(picture)
        assert drawn.headers["content-type"] == "image/svg+xml"
        assert 'class="bad"' in drawn.text and "<text" not in drawn.text


def test_a_finding_can_be_marked_and_written_about(web: TestClient, site: Site) -> None:
    link = "https://example.org/9"
    given = {"known": "yes", "link": link, "text": "seen <b>twice</b>"}
    page = web.post("/findings/1", data=given).text
    assert "seen &lt;b&gt;twice&lt;/b&gt;" in page
    assert f'href="{link}"' in page
    assert listed(web, "?state=known") == [2, 1]
    said = Demi(site.root).here("findings", "show", 1).out
    assert f"known     {link}\n" in said
    assert "note      seen <b>twice</b>\n" in said
    assert "c0ffee" in page  # where it was seen
    assert "javascript:" not in re.findall(
        r'href="([^"]*)"', web.post("/findings/1", data={"link": "javascript:alert(1)"}).text
    )


def test_texts_of_an_enemy_are_texts(web: TestClient, site: Site) -> None:
    text = "</td><script>alert(1)</script>"
    with open_store(site.store) as store:
        with store.change() as change:
            change.execute("UPDATE findings SET text = ?, fingerprint = ?, link = ?", [text] * 3)
        add_note(store, 1, text, 1)
    save(enemy(), site.traces / "enemy.jsonl")
    for address in ("/", "/findings/1", "/traces/enemy.jsonl", "/run/enemy.jsonl", "/traces"):
        answer = web.get(address)
        assert answer.status_code == 200
        assert "<script>alert" not in answer.text and "<img src=x" not in answer.text
    run = web.get("/run/enemy.jsonl")
    assert run.headers["content-security-policy"].startswith(
        "sandbox allow-scripts allow-downloads; default-src"
    )
    assert "script-src 'self'" in web.get("/").headers["content-security-policy"]


def test_two_runs_are_compared(web: TestClient, site: Site) -> None:
    page = web.get("/compare?run=1&run=2")
    assert "<h1>finding 1 and finding 2</h1>" in page.text
    both = web.get("/runs?run=1&run=2").text
    assert "First run: finding 1" in both and "runs of different targets" not in both
    assert "runs of different targets, raft and sdn" in web.get("/runs?run=1&run=3").text
    refused = web.get("/compare?run=1")
    assert refused.status_code == 404
    assert "a comparison needs two runs, not 1" in refused.text


@pytest.mark.parametrize(
    ("address", "said"),
    [
        ("/findings/9", "there is no finding 9"),
        ("/run/..%2F.demi%2Fdemi.db", "no run"),
        ("/run/..%2F..%2Fx.jsonl", "no run"),
        ("/compare?run=1&run=what-if-0123456789abcdef", "this link has expired"),
        ("/searches/9", "there is no search 9"),
        ("/small/..%2Fx.svg", "there is no page"),
        ("/traces/gone.jsonl", "No such file"),
    ],
)
def test_what_is_not_there_is_named(web: TestClient, address: str, said: str) -> None:
    answer = web.get(address)
    assert answer.status_code == 404
    assert said in answer.text


def test_a_trace_that_was_removed_and_a_database_of_another_version_are_named(
    web: TestClient, site: Site
) -> None:
    for trace in (site.store / "traces").iterdir():
        trace.unlink()
    assert "No such file" in web.get("/run/1").text
    with sqlite3.connect(site.store / "demi.db") as database:
        database.execute("PRAGMA user_version = 99")
    answer = web.get("/")
    assert answer.status_code == 503
    assert "has version 99" in answer.text


# ---- who may ask


def test_pages_of_others_may_not_ask(site: Site) -> None:
    assert (
        TestClient(Guard(create(site), site.token), "http://attacker.example").get("/").status_code
        == 403
    )
    web = TestClient(Guard(create(site), site.token), HERE)
    foreign = {"origin": "http://attacker.example"}
    assert web.post("/hunts/start", data={"target": "raft"}, headers=foreign).status_code == 403
    assert site.hunts.started == []


def test_other_machines_need_the_token_once(site: Site) -> None:
    site.token = "secret"
    web = TestClient(Guard(create(site), site.token), "http://machine.example")
    assert web.get("/").status_code == 403
    assert web.get("/?enter=wrong").status_code == 403
    first = web.get("/?enter=secret&state=open", follow_redirects=False)
    assert first.headers["location"] == "/?state=open"
    assert "HttpOnly" in first.headers["set-cookie"]
    assert listed(web) == [3, 2, 1]


# ---- hunts


@pytest.mark.slow
def test_a_hunt_is_started_seen_and_found(tmp_path: Path, site: Site, web: TestClient) -> None:
    in_folder(tmp_path)
    (site.store / FOLDER).mkdir()
    chosen = {"target": "toy.py", "bug": "forgetful", "seed": "1", "runs": "100", "workers": "9"}
    assert (
        "demi fuzz toy.py --runs=100 --seed=1 --bug=forgetful"
        in web.post("/hunts/start", data=chosen).text
    )
    (hunt,) = site.hunts.started
    assert hunt.process.wait(120) == 1
    page = web.get("/hunts").text
    assert "id        MutualExclusion" in page and 'href="/findings/4">Finding 4</a>' in page
    assert listed(web) == [4, 3, 2, 1]
    assert [*(site.store / FOLDER).iterdir()] == []


@pytest.mark.parametrize("target", ["/etc/x.py", "../x.py", "--help", "os:system", "", "no.py"])
def test_only_targets_of_the_project_are_started(web: TestClient, site: Site, target: str) -> None:
    answer = web.post("/hunts/start", data={"target": target})
    assert answer.status_code == 404
    assert site.hunts.started == []


def test_a_hunt_tells_only_while_somebody_watches(tmp_path: Path) -> None:
    reporter = StatusFile(tmp_path)
    reporter.begin("fuzz x")
    assert not reporter.is_watched and not [*tmp_path.iterdir()]
    (tmp_path / FOLDER).mkdir()
    reporter.update(ProgressStats(2.0, {"runs": 9, "states": 3}))
    (told,) = list_running_searches(tmp_path)
    assert (told.title, told.figures.counts["runs"]) == ("fuzz x", 9)
    reporter.enter(MINIMIZING)
    (shown,) = SearchMonitor(tmp_path).now()
    assert (shown["phase"], shown["points"][0][1:]) == (MINIMIZING, (9, 3))
    reporter.begin("fuzz x")
    (told,) = list_running_searches(tmp_path)
    assert (told.phase, told.figures.counts["runs"]) == (SEARCHING, 9)
    reporter.remove()
    assert [*list_running_searches(tmp_path)] == []


def test_a_port_in_use_is_named(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        done = Demi(tmp_path).here("serve", "--port", port)
    assert done.code == 2
    assert f"port {port} is in use" in done.err


@pytest.mark.slow
def test_ten_thousand_findings_are_answered_in_a_tenth_of_a_second(
    web: TestClient, site: Site
) -> None:
    with open_store(site.store) as store, store.change() as change:
        for number in range(4, 10_001):
            row = (number, "raft", "Invariant", str(number), "ab", "n1 and n2 lead", 20)
            change.execute(
                "INSERT INTO findings (id, target, fingerprint, classes, trace, text, events)"
                " VALUES (?, ?, ?, ?, ?, ?, ?)",
                row,
            )
            seen = [(number, 1, 5, number)] * 3
            change.executemany(
                "INSERT INTO sightings (finding, campaign, seed, at) VALUES (?, ?, ?, ?)", seen
            )
    for query in ("", "?state=open&page=150", "?words=lead", "?state=gone"):
        took = []
        for _ in range(5):
            began = time.process_time()
            assert web.get(f"/{query}").status_code == 200
            took.append(time.process_time() - began)
        assert min(took) < 0.1, f"/{query}: {min(took):.3f} s"


def test_the_list_of_traces_says_what_is_in_each(web: TestClient, site: Site) -> None:
    name = "raft-45.min.jsonl"
    save(load(ROOT / "traces" / "raft" / name), site.traces / name)
    (site.traces / "torn.jsonl").write_text("{}")
    text = web.get("/traces").text
    assert "VIOLATED n1 and n2 are both leader of term 2" in text
    assert '<td data-head="Events" class="number">22</td>' in text and "cannot be read" in text


def test_a_truncated_trace_is_never_called_a_pass(web: TestClient, site: Site) -> None:
    lines = (ROOT / "traces/raft/raft-45.min.jsonl").read_bytes().splitlines(keepends=True)
    (site.traces / "cut #1.jsonl").write_bytes(b"".join(lines[:10]))
    for address in "/traces", "/run/cut%20%231.jsonl":
        text = web.get(address).text.partition("<noscript")[0]
        assert "the trace is truncated after 9 events" in text
        assert "no violation" not in text.lower()


def test_each_search_keeps_its_table_and_a_broken_row_leads_to_its_finding(
    web: TestClient, site: Site
) -> None:
    broken = GuaranteeRow("durability", "writes <survive>", RowState.BROKEN, 1, (1, 2))
    held = broken._replace(state=RowState.HELD, runs=12, findings=())
    with open_store(site.store) as store:
        save_table(store, 1, [broken])
        passed = begin(store, Purpose("fuzz", "raft", {}, {}), 5, 5)
        save_table(store, passed, [held])
    links = 'broken: findings <a href="/findings/1">1</a>, <a href="/findings/2">2</a>'
    assert links in web.get("/searches/1").text and links in web.get("/findings/1").text
    assert "writes &lt;survive&gt;" in web.get("/run/1").text
    page = web.get(f"/searches/{passed}").text
    assert "held in 12 runs" in page and "No stored finding" in page
    assert f'href="/searches/{passed}"' in web.get("/hunts").text
    assert load_tables(site.store) == {"raft": [held]}


def test_the_one_table_that_an_older_store_has_for_a_target_is_read(
    web: TestClient, site: Site
) -> None:
    rows = [GuaranteeRow("durability", "writes survive", RowState.BROKEN, 1, (1,))]
    (site.store / LATEST_TABLES).write_bytes(msgspec.json.encode({"raft": rows}))
    assert load_tables(site.store) == {"raft": rows}
    assert "writes survive" in web.get("/findings/1").text


def test_the_list_and_a_finding_say_only_what_is_true(web: TestClient, site: Site) -> None:
    assert listed(web, "?page=9") == [3, 2, 1]
    page = web.get("/findings/1").text
    assert "22 events, minimized" in page and " UTC" in page
    with open_store(site.store) as store:
        whole = load(ROOT / "traces/raft/raft-56.jsonl.gz")
        record(store, whole, 1, 8, 8)
    assert "not minimized" in web.get(f"/findings/{listed(web)[0]}").text


@pytest.mark.parametrize(
    ("run", "step", "said"),
    [
        ("1", "", "no step is given; give a number from 1 to 22"),
        ("1", "23", "there is no step 23; give a number from 1 to 22"),
        ("9", "1", "there is no finding 9"),
    ],
)
def test_a_wrong_question_gets_a_sentence(web: TestClient, run: str, step: str, said: str) -> None:
    assert said in web.post("/instead", data={"run": run, "step": step}).json()["text"]


@pytest.mark.slow
def test_an_experiment_is_never_shown_under_the_link_of_another(
    web: TestClient, site: Site
) -> None:
    def experiment(run):
        question = {"run": run, "step": "5"}
        event = web.post("/instead", data=question).json()["events"][0]
        return web.post("/instead", data={**question, "event": event}).json()["compare"]

    first = experiment("1")
    site.asker.close()
    site.asker = WhatIfRunner(site.root)
    assert web.get(experiment("2")).status_code == 200
    assert "this link has expired" in web.get(first).text
    assert experiment("1") == first
    assert "finding 1 and with " in web.get(first).text


@pytest.mark.slow
def test_a_trace_without_its_target_gets_a_command_for_the_terminal(
    web: TestClient, site: Site
) -> None:
    save(enemy(), site.traces / "a.jsonl")
    text = web.post("/instead", data={"run": "a.jsonl", "step": "1"}).json()["text"]
    assert "demi what-if traces/a.jsonl --at 1 --target FILE" in text


HUGE = "9" * 5000


@pytest.mark.parametrize(
    "address",
    [
        *(
            f"/{kind}/{name}"
            for kind in ("findings", "searches", "run")
            for name in ("0", "-1", "x", "9" * 23)
        ),
        *(f"/{kind}/a%00.jsonl" for kind in ("run", "traces")),
        *(f"/{kind}/{HUGE}" for kind in ("findings", "searches", "traces")),
        *(f"/traces/{HUGE}.jsonl", f"/small/{HUGE}.svg", "/small/%00.svg", "/nothing", "/findings"),
        "/run/1000000002",
    ],
    ids=lambda address: address[:30],
)
def test_an_address_of_nothing_has_a_way_back(web: TestClient, address: str) -> None:
    answer = web.get(address)
    assert answer.status_code == 404 and "Back to the list of" in answer.text


@pytest.mark.parametrize(
    ("address", "fields"),
    [
        ("/findings/1", {"text": "\N{GRINNING FACE}" * 10_001, "known": "yes"}),
        ("/findings/1", {"link": "x" * 10_001, "text": "kept apart"}),
        ("/hunts/start", {"target": "raft", "bug": "a\0"}),
    ],
    ids=["note", "link", "null"],
)
def test_a_refused_form_changes_nothing(
    web: TestClient, site: Site, address: str, fields: dict[str, str]
) -> None:
    before = web.get("/findings/1").text
    assert web.post(address, data=fields).status_code == 400
    assert web.get("/findings/1").text == before and site.hunts.started == []


def test_the_longest_note_is_stored_whole(web: TestClient) -> None:
    text = "\N{GRINNING FACE}" * 9_998 + "\r\n."
    assert text.replace("\r", "") in web.post("/findings/1", data={"text": text}).text


def test_a_mark_and_a_link_can_each_be_removed_alone(web: TestClient, site: Site) -> None:
    link = "https://example.org/17"
    assert link in web.post("/findings/2", data={"shown_known": "yes"}).text
    assert listed(web, "?state=known") == []
    assert Demi(site.root).here("findings", "mark", 2).code == 0
    assert link in web.get("/findings/2").text
    assert link not in web.post("/findings/2", data={"shown_link": link, "link": ""}).text
    assert listed(web, "?state=known") == [2]


def test_the_notes_of_a_merged_finding_stay_in_sight(web: TestClient, site: Site) -> None:
    web.post("/findings/2", data={"text": "only with five nodes"})
    assert Demi(site.root).here("findings", "merge", 1, 2).code == 0
    assert "only with five nodes" in web.get("/findings/1").text


@pytest.mark.slow
def test_a_headline_with_its_secret_is_not_kept_for_later_lists(
    web: TestClient, site: Site
) -> None:
    trace = load(ROOT / "traces/raft/raft-45.min.jsonl")
    detail = replace(trace.violation.detail, text="sent /login?token=abcdef123456")
    footer = replace(trace.footer, violation=replace(trace.violation, detail=detail))
    with open_store(site.store) as store:
        save(replace(trace, footer=footer), finding(store, 1).trace)
    assert "abcdef123456" in Demi(site.root)("--show-secrets", "findings").out
    assert "sent /login" in (page := web.get("/").text) and "abcdef123456" not in page
