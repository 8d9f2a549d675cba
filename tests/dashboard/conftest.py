"""One browser of each kind for all tests of what a reader sees, and projects that `demi serve` shows."""

import json
import shutil
import signal
import subprocess
from contextlib import contextmanager
from typing import NamedTuple

import pytest
from browser import Page
from cli.conftest import ENVIRONMENT, in_folder
from firefox import FirefoxPage
from gallery import ROOT

from demi.store.database import Purpose, begin, open_store
from demi.store.findings import record
from demi.trace.codec import load

WINDOWS = (420, 800), (683, 650), (950, 700), (1366, 650)


class Server(NamedTuple):
    address: str
    process: subprocess.Popen

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        assert self.process.wait(60) == 0


@pytest.fixture(
    scope="package",
    params=[
        pytest.param("chromium", marks=pytest.mark.needs("browser")),
        pytest.param("firefox", marks=pytest.mark.needs("firefox")),
    ],
)
def browser(request):
    with Page("about:blank") if request.param == "chromium" else FirefoxPage() as opened:
        yield opened


@pytest.fixture
def page(browser):
    browser.errors.clear()
    yield browser
    browser.open("about:blank")
    assert browser.errors == []


def in_each_window(page):
    """Give the window each size in turn, and yield its width."""
    for width, height in WINDOWS:
        page.resize(width, height)
        yield width
        assert page.ask("document.documentElement.scrollWidth <= innerWidth"), width


@contextmanager
def serving(demi, *options):
    words = demi.argv("--json", "serve", "--port", 0, *options)
    pipes = {"stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(words, cwd=demi.folder, env=ENVIRONMENT, **pipes) as process:
        server = Server(json.loads(process.stdout.readline())["address"], process)
        try:
            yield server
        finally:
            server.stop()


def make_project(folder, *names):
    """Return a project with a finding and a search for each of some stored traces."""
    demi = in_folder(folder)
    (folder / "traces").mkdir(exist_ok=True)
    with open_store(folder / ".demi") as store:
        for number, name in enumerate(names, 1):
            trace = load(ROOT / name)
            target = trace.header.target
            record(
                store,
                trace,
                begin(store, Purpose("fuzz", target, {}, {}, target), 1, number),
                1,
                number,
            )
    return demi


def copy_trace(demi, source, name):
    path = demi.folder / "traces" / name
    path.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(ROOT / source, path)
