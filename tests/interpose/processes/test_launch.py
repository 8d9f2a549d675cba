"""A traced program is cut off from demi's terminal, but is scheduled together with demi."""

from __future__ import annotations

import subprocess
import sys

import pytest

IN_A_TERMINAL = """
import fcntl, os, termios
from demi.interpose.processes.programs.launch import Command, launch

def describe(pid):
    group, session, terminal = open(f"/proc/{pid}/stat").read().rpartition(")")[2].split()[2:5]
    print(group, session, terminal)

_, terminal = os.openpty()
fcntl.ioctl(terminal, termios.TIOCSCTTY, 0)
pid, _ = launch(Command(("/bin/true",), "/"), lambda pid: pid)
describe(os.getpid())
describe(pid)
os._exit(0)
"""


@pytest.mark.needs("ptrace")
def test_a_program_has_no_terminal_and_its_own_group_in_the_same_session():
    command = [sys.executable, "-u", "-c", IN_A_TERMINAL]
    done = subprocess.run(
        command, check=False, capture_output=True, text=True, start_new_session=True
    )
    assert not done.stderr
    (own_group, own_session, own_terminal), (group, session, terminal) = map(
        str.split, done.stdout.splitlines()
    )
    assert own_terminal != "0" == terminal
    assert (group != own_group, session) == (True, own_session)


WITH_MANY_DESCRIPTORS = """
import os
from demi.confinement.syscalls import create_memory_file
from demi.interpose.processes.programs.launch import PAGE_FD, Command, launch

page = create_memory_file("page")
while (last := os.dup(page)) < PAGE_FD:
    if last > PAGE_FD - 8:
        pid, _ = launch(Command(("/bin/true",), "/", writable="/tmp"), lambda pid: pid, page)
        print(*(os.readlink(f"/proc/{pid}/fd/{number}")[:5] for number in (0, 1, PAGE_FD)))
os._exit(0)
"""


@pytest.mark.needs("ptrace")
def test_a_program_starts_whichever_descriptors_are_free():
    output = subprocess.check_output([sys.executable, "-u", "-c", WITH_MANY_DESCRIPTORS], text=True)
    assert {*output.splitlines()} == {"pipe: /dev/ /memf"}
