"""What a reader sees of `demi serve`, in two browsers and four windows."""

import signal
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest

from demi.core.clusters.guarantees import GuaranteeRow, RowState
from demi.engine.status import CONFIRMING, ProgressStats, StatusFile
from demi.store import findings
from demi.store.database import Purpose, begin, campaigns, end_early, open_store
from demi.store.guarantees import save_table

from .conftest import copy_trace, in_each_window, make_project, serving

pytestmark = [pytest.mark.slow]

RAFT = "traces/raft/raft-45.min.jsonl"
FINDINGS = RAFT, "traces/raft/raft-42.min.jsonl", "traces/sdn/R1.min.jsonl"
CONTROLLER = "traces/sdn/failover.min.jsonl"
HEADLINE = "Packets from h2 to h1 are lost at s2 for good"
LINK = "https://example.org/9"
START = "#start button"


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """A project whose findings no test removes, with its address."""
    demi = make_project(tmp_path_factory.mktemp("shared"), RAFT, CONTROLLER)
    with serving(demi) as server:
        yield demi, server.address


def read_finding(demi, number):
    with open_store(demi.folder / ".demi") as store:
        return findings.finding(store, number), [
            note.text for note in findings.notes(store, number)
        ]


def post(address, **fields):
    """Send a form as another tab would."""
    urlopen(address, urlencode(fields).encode()).close()


def save(page, times=1):
    page.ask("window.isOld = true")
    page.click("#save", times)
    page.until("!window.isOld && document.activeElement.id === 'save'")


def enter_run(page):
    page.until("document.readyState === 'complete' && !!document.getElementById('run')")
    page.enter_frame()
    page.until("!!document.getElementById('what')")


# ---- lists


def test_a_list_shows_and_finds_the_headline_in_a_readable_column(page, shared):
    for _ in in_each_window(page):
        page.open(shared[1])
        assert page.sees(HEADLINE)
        assert page.ask("document.querySelector('tbody th').offsetWidth") >= 200
        page.fill("[name=words]", "are LOST at s2 ")
        page.press("Enter")
        page.until("location.search.includes('words') && document.readyState === 'complete'")
        assert page.sees(HEADLINE) and page.ask("document.querySelectorAll('tbody tr').length") == 1


def test_five_hundred_findings_are_paged(page, tmp_path):
    demi = make_project(tmp_path, RAFT)
    with open_store(tmp_path / ".demi") as store, store.change() as change:
        columns = "target, fingerprint, trace, text, events"
        for number in range(499):
            copy = f"INSERT INTO findings (classes, {columns}) SELECT ?, {columns} FROM findings WHERE id = 1"
            change.execute(copy, (str(number),))
    with serving(demi) as server:
        for _ in in_each_window(page):
            page.open(server.address)
            assert page.sees("all 500") and page.sees("500. n1 and n2 are both leader")
            assert page.finds("page 1 of 10")
            page.click_text("Older")
            page.wait_for("450. n1 and n2")
            page.back()
            page.wait_for("500. n1 and n2")
            page.open(f"{server.address}?page=10")
            assert page.finds("1. n1 and n2") and not page.finds("Older")


def test_the_traces_in_subfolders_are_listed(page, shared):
    demi, address = shared
    copy_trace(demi, RAFT, "raft/deep/a.min.jsonl")
    for _ in in_each_window(page):
        page.open(f"{address}traces")
        assert page.sees("raft/deep/a.min.jsonl") and page.sees("VIOLATED n1 and n2 are both")
    page.click("tbody a")
    page.wait_for("What else could happen?")
    enter_run(page)
    assert page.sees("VIOLATED n1 and n2 are both")


def test_links_lead_to_a_merged_finding_and_none_to_a_forgotten_one(page, tmp_path):
    demi = make_project(tmp_path, *FINDINGS)
    rows = [GuaranteeRow(str(one), str(one), RowState.BROKEN, 1, (one,), 7) for one in (2, 3)]
    with open_store(tmp_path / ".demi") as store:
        save_table(store, 1, rows)
        findings.merge(store, 1, [2])
        findings.forget(store, 3)
    with serving(demi) as server:
        for _ in in_each_window(page):
            page.open(f"{server.address}searches/1")
            assert page.sees("broken: finding 1") and page.sees("broken in the run with seed 7")
            links = page.ask("[...document.querySelectorAll('td a')].map(one => one.pathname)")
            assert links == ["/findings/1"]
            page.open(f"{server.address}findings/2")
            assert page.sees("Finding 2 was merged into this one") and page.sees("Finding 1")
            page.open(f"{server.address}findings/3")
            assert page.sees("finding 3 no longer exists") and page.sees(
                "Back to the list of findings"
            )


def test_an_address_of_nothing_says_so_and_leads_back(page, shared):
    for _ in in_each_window(page):
        page.open(f"{shared[1]}searches/{'9' * 23}")
        assert page.sees(f"there is no search {'9' * 23}")
        page.click_text("Back to the list of searches")
        page.wait_for("Start a search")
        page.open(f"{shared[1]}findings/1#step=99999")
        enter_run(page)
        page.wait_for("There is no event 99999")
        assert page.sees("There is no event 99999")


# ---- notes


def test_saving_changes_only_the_fields_that_were_edited(page, shared):
    demi, address = shared
    for width in in_each_window(page):
        page.open(f"{address}findings/1")
        known = "" if read_finding(demi, 1)[0].known else "yes"
        other_tab = {
            "link": f"{LINK}{width}",
            "known": known,
            "shown_known": "" if known else "yes",
        }
        post(f"{address}findings/1", **other_tab)
        before = read_finding(demi, 1)[1]
        page.fill("[name=text]", f"<b>at {width}")
        save(page, times=2)
        finding, notes = read_finding(demi, 1)
        assert (finding.link, finding.known) == (f"{LINK}{width}", bool(known))
        assert notes == [*before, f"<b>at {width}"]
        assert page.finds(f"<b>at {width}") and page.value("[name=text]") == ""


def test_a_long_note_is_refused_and_stays_in_its_field(page, shared):
    demi, address = shared
    for _ in in_each_window(page):
        page.open(f"{address}findings/2")
        page.click("[name=text]")
        page.ask("document.activeElement.value = 'x'.repeat(10000)")
        page.type("y")
        page.click("#save")
        page.wait_for("the note has 10 001 characters, and may have 10 000")
        assert page.sees("nothing was saved") and read_finding(demi, 2)[1] == []
        page.reload()
        assert len(page.value("[name=text]")) == 10_001
    page.ask("sessionStorage.clear()")


# ---- experiments


def test_an_experiment_begins_with_its_outcome_and_back_returns_to_its_question(page, shared):
    event = "n1>n3:RequestVote#2"
    page.open(f"{shared[1]}findings/1")
    page.fill("#step", "13")
    page.click("#instead button")
    page.wait_for(event)
    page.click_text(event, times=2)
    page.until("location.pathname === '/compare' && document.readyState === 'complete'")
    for _ in in_each_window(page):
        page.reload()
        enter_run(page)
        assert page.sees("No violation; 2 events could not happen") and not page.sees("VIOLATED")
        assert page.ask("document.getElementById('what').textContent").startswith(
            "second run, 13. "
        )
    page.back()
    page.until("location.pathname === '/findings/1'")
    page.wait_for(event)
    for _ in in_each_window(page):
        page.reload()
        enter_run(page)  # It has told its selection.
        page.leave_frame()
        assert page.value("#step") == "13" and page.finds(event)


def test_the_address_and_back_follow_the_selection_in_the_frame(page, shared):
    for _ in in_each_window(page):
        page.open(shared[1])
        page.open(f"{shared[1]}findings/1#step=5")
        enter_run(page)
        page.wait_for("5. ")
        page.until("document.getElementById('what').textContent.startsWith('5. ')")
        assert page.shows("#what") and page.shows(".row.selected")
        page.click("#violation")
        page.leave_frame()
        page.until("location.hash === '#step=22' && document.getElementById('step').value === '22'")
        enter_run(page)
        assert page.sees("22. deliver") and page.shows(".row.selected")
        page.back()
        page.until("location.hash === '#step=5'")
        enter_run(page)
        page.until("document.getElementById('what').textContent.startsWith('5. ')")


# ---- searches


def test_a_refused_search_keeps_the_form(page, shared):
    page.open(f"{shared[1]}hunts")
    for width in in_each_window(page):
        page.fill("[name=target]", f"nothing{width}.py")
        page.fill("[name=bug]", "999")
        page.click(START)
        page.wait_for(f"there is no target 'nothing{width}.py'")
        assert page.sees("there is no target")
        page.reload()
        assert (page.value("[name=target]"), page.value("[name=bug]")) == (
            f"nothing{width}.py",
            "999",
        )
    page.fill("[name=target]", "toy.py")
    page.click(START)
    page.until("document.querySelector('article[data-hunt]')?.dataset.state === 'refused'")
    assert page.value("[name=bug]") == "999"
    page.ask("sessionStorage.clear()")


def test_a_double_click_starts_one_search_and_stopping_it_keeps_the_form_and_the_focus(
    page, tmp_path
):
    with serving(make_project(tmp_path)) as server:
        page.open(f"{server.address}hunts")
        page.fill("[name=target]", "toy.py")
        page.fill("[name=runs]", "100000000")
        page.click(START, times=2)
        page.until("/[1-9][0-9 ]* runs, .*\\/s/.test(document.getElementById('live').innerText)")
        for _ in in_each_window(page):
            page.click(START)
            page.wait_for("this search is running already")
            assert page.ask("document.querySelectorAll('article[data-hunt]').length") == 1
            page.ask("document.getElementById('stop-1').focus(), renewEnded()")
            assert page.ask("document.activeElement.id") == "stop-1" and page.finds(
                "Stop it and keep"
            )
        page.press("Enter")
        page.until("document.querySelector('article[data-hunt]').dataset.state === 'stopped'")
        assert page.ask("document.activeElement.id") == "started-1"
        assert (page.value("[name=target]"), page.value("[name=runs]")) == ("toy.py", "100000000")


@pytest.fixture(scope="module")
def timed_out(tmp_path_factory):
    demi = make_project(tmp_path_factory.mktemp("timed"))
    options = "--bug", "forgetful", "--each", "-n", 10**8, "--max-time", "2s", "--seed", 1, "-j", 1
    done = demi("--json", "fuzz", "toy.py", *options)
    assert done.code == 1
    return demi, done.last("summary")["runs"]


def test_a_search_that_has_run_out_of_time_has_its_answer_and_its_runs(page, timed_out):
    demi, runs = timed_out
    with open_store(demi.folder / ".demi") as store:
        assert [(one.verdict, one.runs) for one in campaigns(store, 9)] == [("violated", runs)]
    with serving(demi) as server:
        for _ in in_each_window(page):
            page.open(f"{server.address}hunts")
            assert page.finds("violated") and page.sees(str(runs))
            page.click("#search-1")
            page.wait_for("violated, after ")


def test_a_violation_in_an_unfinished_first_run_does_not_come_after_no_runs(page, tmp_path):
    demi = make_project(tmp_path)
    with open_store(tmp_path / ".demi") as store:
        end_early(store, begin(store, Purpose("fuzz", "toy", {}, {}), 1, 0), 0, "violated")
    with serving(demi) as server:
        for _ in in_each_window(page):
            page.open(f"{server.address}searches/1")
            assert page.sees("violated; the search ended before a run had finished")


def test_a_search_without_a_stored_end_claims_no_number_of_runs(page, shared):
    for _ in in_each_window(page):
        page.open(f"{shared[1]}hunts")
        assert page.finds("not recorded")
        cells = page.ask(
            "[...document.querySelectorAll('[data-head$=runs]')].map(one => one.textContent)"
        )
        assert {*cells} == {"not recorded"}


def test_slow_runs_are_counted_and_survive_the_end_of_a_second_server(page, tmp_path):
    demi = make_project(tmp_path)
    status = StatusFile(tmp_path / ".demi")
    with serving(demi) as server:
        page.open(f"{server.address}hunts")
        status.begin("fuzz cluster")
        status.update(ProgressStats(270.0, {"runs": 0}, activity="starting"))
        page.wait_for("No run has ended yet")
        with serving(demi):
            pass
        status.enter(CONFIRMING, runs=1)
        page.wait_for("confirming a violation")
        for _ in in_each_window(page):
            assert page.sees("1 run, 4:30 each")
    assert not status.is_watched


def test_a_page_says_that_the_connection_is_lost(page, tmp_path):
    with serving(make_project(tmp_path)) as server:
        page.open(f"{server.address}hunts")
        post(f"{server.address}hunts/start", target="toy.py", runs=10**8)
        page.wait_for("searching; running for")
        server.process.send_signal(signal.SIGINT)
        page.wait_for("The connection to demi serve is lost")
        assert server.process.wait(60) == 0
    for _ in in_each_window(page):
        assert page.sees("The connection to demi serve is lost")
        shown = page.ask("document.querySelector('main').innerText")
        assert "running for" not in shown and ": running" not in shown


def test_two_servers_on_another_address_each_accept_their_own_token(page, shared):
    demi = shared[0]
    # All of 127/8 is loopback, but demi asks for a token on any address except the usual one.
    with (
        serving(demi, "--host", "127.0.0.2") as first,
        serving(demi, "--host", "127.0.0.2") as second,
    ):
        bare = [server.address.partition("?")[0] for server in (first, second)]
        page.open(bare[0])
        assert page.sees("it ends with a token")
        page.open(first.address)
        page.open(second.address)
        assert page.ask("location.href") == bare[1]
        for width in in_each_window(page):
            page.open(f"{bare[0]}findings/1")
            enter_run(page)
            assert page.sees("VIOLATED n1 and n2 are both leader")
            page.leave_frame()
            page.fill("[name=text]", f"token {width}")
            save(page)
            assert read_finding(demi, 1)[1][-1] == f"token {width}"
            page.open(f"{bare[1]}hunts")
            page.wait_for("No search reports")
        page.open("about:blank")
