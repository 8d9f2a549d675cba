"""`demi serve` as a user has it: started in a terminal, clicked in a browser, ended by a signal."""

from __future__ import annotations

import json
import signal
import subprocess
from collections.abc import Iterator

import pytest
from browser import AXE, Page
from cli.conftest import ENVIRONMENT, Demi, in_folder

pytestmark = [
    pytest.mark.needs("browser"),
]
HEAD = "document.querySelector('h1').textContent"


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Demi:
    """Both bugs of the toy were found here."""
    demi = in_folder(tmp_path_factory.mktemp("served"))
    for bug in ("forgetful", "fragile"):
        assert demi("fuzz", "toy.py", "--bug", bug, "--seed", 1, "-j", 1).code == 1
    return demi


@pytest.fixture
def address(project: Demi) -> Iterator[str]:
    """Where it is served."""
    server = subprocess.Popen(
        project.argv("--json", "serve", "--port", 0),
        cwd=project.folder,
        env=ENVIRONMENT,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert server.stdout is not None
    yield json.loads(server.stdout.readline())["address"]
    server.send_signal(signal.SIGINT)
    assert server.wait(60) == 0
    server.stdout.close()
    assert not (project.folder / ".demi" / "live").exists()


def test_from_a_finding_to_what_would_have_happened_instead(address: str) -> None:
    with Page(address) as page:
        page.click("tbody tr:last-child a")
        page.until(f"{HEAD} === 'Finding 1'")
        assert page.until("document.getElementById('step').value") in ("1", "8")
        page.until(
            "document.getElementById('step').value === '8'"
        )  # the run tells what is selected
        page.click("#instead button")
        assert page.until("document.querySelector('#events')?.innerText") == "c2!done#1"
        page.click("#events button")
        assert page.until("location.pathname === '/compare'")
        assert page.until(HEAD) == "finding 1 and with c2!done#1 in place of step 8"
        assert page.errors == []
        assert {one.split("/")[2] for one in page.requested} == {address.split("/")[2]}


def test_a_hunt_is_started_watched_and_stopped_with_the_keyboard(address: str) -> None:
    with Page(f"{address}hunts") as page:
        page.ask("document.querySelector('[name=target]').focus()")
        page.type("toy.py")
        page.ask("document.querySelector('[name=runs]').value = 1000000")
        page.ask("document.querySelector('[action=\"/hunts/start\"] button').focus()")
        page.press("Enter")
        page.until("document.querySelector('article[data-hunt]') !== null")
        page.until(
            "/[1-9][0-9 ]* runs.* states, the last new one/.test(document.getElementById('live').innerText)"
        )
        page.ask("document.querySelector('article[data-hunt] button').focus()")
        page.press("Enter")
        page.until("document.querySelector('article[data-hunt]')?.dataset.state === 'stopped'")
        assert "interrupted" in page.ask("document.querySelector('pre').innerText")


@pytest.mark.slow
def test_the_end_of_a_search_erases_nothing_that_is_being_typed(address: str) -> None:
    with Page(f"{address}hunts") as page:
        words = "new URLSearchParams({target: 'toy.py', bug: 'forgetful', seed: 1})"
        page.ask("document.querySelector('[name=target]').focus()")
        page.type("half a na")
        page.ask(f"fetch('/hunts/start', {{method: 'POST', body: {words}}}).then(() => 1)")
        page.until("!!document.querySelector('article[data-hunt] a[href=\"/findings/1\"]')")
        assert page.ask("document.activeElement.value") == "half a na"


@pytest.mark.skipif(not AXE.exists(), reason="no axe-core here: make browser installs it")
def test_every_page_can_be_used_without_a_mouse_and_without_seeing_it(address: str) -> None:
    with Page(address) as page:
        for path in (
            "",
            "findings/1",
            "hunts",
            "searches/1",
            "traces",
            "compare?run=1&run=2",
            "findings/99",
        ):
            page.open(address + path)
            assert page.faults() == [], path
