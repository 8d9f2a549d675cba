"""How much glibc reads about its host does not change where a thread gives way to another."""

import subprocess

import pytest

import demi
from demi.core.target import configure
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.strategies.deviate import Deviate

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace", "cc")]
PROGRAM = r"""
#include <pthread.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/utsname.h>
#include <unistd.h>
volatile int calls, is_seen;
int ends[2];
void *watch(void *byte) { read(ends[0], byte, 1); printf("%d\n", calls); is_seen = 1; return 0; }
int main(int count, char **words) {
    pthread_t other;
    struct utsname name;
    pipe(ends);
    pthread_create(&other, 0, watch, &name);
    sleep(1);
    write(ends[1], "x", 1);
    for (long left = atol(words[1]); left-- && !is_seen;) getpwuid(0);
    for (; !is_seen; calls++) uname(&name);
}
"""


def test_lookups_take_no_part_of_a_turn_but_a_loop_of_them_gives_way(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    subprocess.run(["cc", "-w", "-pthread", "-xc", "-"], input=PROGRAM, text=True, check=True)
    lookups = {"one": 1, "five": 5, "endless": -1}
    servers = {
        name: demi.Server(f"{tmp_path}/a.out {count}", ends=True) for name, count in lookups.items()
    }
    target = demi.processes("lookups", servers).target
    with Subject(target, configure(target)) as subject:
        recording = Recording(subject, False)
        execute(subject, Deviate(0, 1), 1, steps=20, observer=recording)
    calls = {entry.name.node: int(entry.log[0]) for entry in recording.entries if entry.log}
    assert calls["one"] == calls["five"] > calls["endless"] == 0
