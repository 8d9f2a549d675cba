"""`demi check-history RECORDING --service`: recorded requests, judged by the application itself."""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from .conftest import Demi

pytest.importorskip("starlette")

HERE = Path(__file__).parent
RECORDINGS = HERE / "recordings"
SERVICE = ("--service", "accounts:app")


@pytest.fixture
def place(demi: Demi) -> Demi:
    for file in RECORDINGS.iterdir():
        if file.is_file():
            shutil.copy(file, demi.folder)
    return demi


@pytest.mark.slow
def test_a_lost_deposit_is_told(place: Demi) -> None:
    done = place("check-history", "lost.har", *SERVICE)
    lines = done.out.splitlines()
    assert (done.code, lines[0]) == (1, "history   6 requests of lost.har, service accounts:app")
    assert lines[1] == "VIOLATED  what is there afterwards comes from no order of the requests"
    assert [line.split()[0] for line in lines[2:7]] == ["first"] * 3 + ["at"] * 2
    assert [line.rpartition("  ")[2] for line in lines[7:9]] == [
        '200 {"balance": 105}',
        '200 {"balance": 115}',
    ]
    assert lines[9:] == [
        "result    no sequential order of the requests gives these responses, assuming",
        "          that the recording began with a freshly started service",
    ]


@pytest.mark.slow
def test_deposits_after_each_other_are_explained(place: Demi) -> None:
    done = place("--json", "check-history", "kept.har", *SERVICE)
    assert done.code == 0
    summary = done.last("summary")
    assert (summary["verdict"], summary["operations"]) == ("holds", 6)


@pytest.mark.slow
def test_requests_go_to_the_recorded_host(place: Demi) -> None:
    program = (place.folder / "accounts.py").read_text()
    program += "from starlette.routing import Host\n"
    program += "app = Starlette(routes=[Host('api.shop', app)])\n"
    place.write("accounts.py", program)
    text = (place.folder / "kept.har").read_text().replace("127.0.0.1:8931", "api.shop")
    assert place("check-history", place.write("api.har", text), *SERVICE).code == 0


def changed(place: Demi, change) -> str:
    """The recording of the lost deposit, otherwise."""
    recording = json.loads((place.folder / "lost.har").read_text())
    change(recording["log"]["entries"])
    return str(place.write("odd.har", json.dumps(recording)))


def without_time(entries):
    del entries[2]["startedDateTime"]


def all_overlap(entries):
    for one in entries:
        one["time"] = 9000


def without_content(entries):
    del entries[0]["response"]["content"]["text"]


def of_two_servers(entries):
    entries[1]["request"]["url"] = "http://127.0.0.2/accounts"


@pytest.mark.parametrize(
    ("change", "said"),
    [
        (without_time, "request 3 has no time, so its order relative to the others is unknown"),
        (all_overlap, '6 requests overlap, the first is POST /accounts {"balance": 100}'),
        (without_content, "the response to POST /accounts was recorded without its content"),
        (of_two_servers, "requests to 2 servers: 127.0.0.1:8931, 127.0.0.2"),
        (list.clear, "the file contains no HTTP request"),
    ],
)
def test_what_cannot_be_judged_is_one_line(place: Demi, change, said) -> None:
    done = place.here("check-history", changed(place, change), *SERVICE)
    assert (done.code, done.err.splitlines()[0]) == (2, f"error     {said}")


@pytest.mark.slow
def test_an_application_that_does_not_start_is_one_line(place: Demi) -> None:
    place.write("accounts.py", "import os\napp = os.environ['NO_SUCH_PLACE']\n")
    done = place("check-history", "lost.har", *SERVICE)
    assert done.code == 2
    assert "cannot import the target: KeyError: 'NO_SUCH_PLACE'" in done.err


@pytest.mark.slow
def test_other_data_at_the_beginning_are_no_violation(place: Demi) -> None:
    done = place("check-history", changed(place, lambda entries: entries.pop(0)), *SERVICE)
    assert done.code == 5
    assert "the recording began with other data, or with another version" in " ".join(
        done.out.split()
    )


@pytest.mark.slow
def test_what_was_never_answered_ends_the_recording(place: Demi) -> None:
    def cut(entries):
        entries[-1]["response"]["status"] = 0

    done = place("check-history", changed(place, cut), *SERVICE)
    assert done.code == 0, done.text
    assert "never got a response, so everything after it is left out" in " ".join(done.text.split())


def test_without_the_service_the_option_is_named(place: Demi) -> None:
    done = place.here("check-history", "lost.har")
    assert (done.code, "--service app.main:app" in done.err) == (2, True)


@pytest.mark.slow
@pytest.mark.parametrize(("how", "code"), [("lost", 1), ("kept", 0)])
def test_a_real_server(place: Demi, how, code) -> None:
    pytest.importorskip("uvicorn")
    pytest.importorskip("httpx")
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        words = [sys.executable, "-m", "uvicorn", "accounts:app", "--fd", str(server.fileno())]
        running = subprocess.Popen(words, cwd=place.folder, pass_fds=[server.fileno()])
    try:
        script = [sys.executable, HERE / "record_requests.py", str(port), "new.har", how]
        subprocess.run(script, cwd=place.folder, check=True, timeout=60)
    finally:
        running.terminate()
        running.wait()
    assert place("check-history", "new.har", *SERVICE).code == code
