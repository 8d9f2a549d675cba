"""Which texts count as a home folder."""

from dataclasses import replace
from pathlib import Path

import pytest

from demi.trace.codec import load
from demi.trace.home_folders import find_homes, hide_homes, note_unusual_home
from demi.trace.model import Entry, Trace

HEADER = load(Path(__file__).parents[2] / "traces/raft/raft-45.min.jsonl").header


@pytest.mark.parametrize(
    ("logged", "shown"),
    [
        ("path=/home/ann/a.jar:/home/ann/b.jar", "path=~/a.jar:~/b.jar"),
        ("user.home=/root user.name=root", "user.home=~ user.name=***"),
        ("in /var/lib/jenkins/job, not /var/lib/jenkins2", "in ~/job, not /var/lib/jenkins2"),
        ("GET /home/feed/1 from /srv/home/a/b", "GET /home/feed/1 from /srv/home/a/b"),
    ],
)
def test_the_recording_user_is_hidden_from_another(monkeypatch, logged, shown):
    entries = (Entry("n1!clock#1", log=(logged,)),)
    monkeypatch.setenv("HOME", "/var/lib/jenkins")
    trace = Trace(replace(HEADER, extra=note_unusual_home(entries)), entries)
    monkeypatch.setenv("HOME", "/home/colleague")
    assert hide_homes(trace, find_homes(trace)).entries[0].log == (shown,)
