"""Calls between processes, and faults at them: a shop in Python pays again when an answer is lost."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

import demi
from demi.core.events import Program
from demi.core.target import configure
from demi.fuzzer.fault_injection import inject
from demi.scheduler.execute import Subject

WEB = """
import sys, urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    def log_message(self, *args): pass
    def do_GET(self):
        status = 200
        for _ in range(2 if self.path == "/buy" else 0):
            try:
                status = urllib.request.urlopen(f"http://{sys.argv[1]}:8000/pay", timeout=5).status
                break
            except OSError: status = 502
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()
HTTPServer(("", 8000), Handler).serve_forever()
"""
ASK = "import sys, urllib.request; urllib.request.urlopen(sys.argv[1])"


@pytest.mark.slow
def test_each_fault_at_a_call_between_processes(programs: Path) -> None:
    server = [sys.executable, "-S", "web.py", "{pay}"]
    nodes = {name: demi.Server(server, files={"web.py": WEB}) for name in ("pay", "shop")}
    target = demi.processes("web", {**nodes, "bob": None}, steps=400)

    @target.input("bob")
    def buy() -> list[str]:
        return [sys.executable, "-S", "-c", ASK, "http://{shop}:8000/buy"]

    @target.calls
    def paid_once(calls: demi.Calls) -> str | None:
        paid = calls("pay").done()
        return f"paid again: {paid[1].way}" if len(paid) > 1 else None

    subject = Subject(target.target, configure(target.target))
    runs, _ = inject(subject, Program((demi.input("bob", "buy"),)), 1, 0.0)
    subject.world.close()
    ends = {
        " ".join(f"{fault.call.server} {fault.word}" for fault in run.faults): (
            run.violation.detail.text if run.violation else run.answers.get("bob/1", "")
        )
        for run in runs
    }
    assert ends == {
        "": "200 GET /buy",
        "shop refuse": "",
        "shop fail_before": "503 GET /buy",
        "shop fail_after": "504 GET /buy",
        "shop delay": "200 GET /buy",
        "pay refuse": "200 GET /buy",
        "pay fail_before": "200 GET /buy",
        "pay fail_after": "paid again: bob > shop GET /buy > pay GET /pay (bob/1/2)",
        "pay delay": "502 GET /buy",
    }
