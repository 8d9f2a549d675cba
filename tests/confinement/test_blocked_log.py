"""The handler that reads the log of blocked connections, when the next signal interrupts it."""

from __future__ import annotations

import json
import os
import posix

from demi.confinement import blocked

from .blocked_connections import collect_blocked


def test_an_interrupted_handler_reports_each_connection_once(monkeypatch):
    log = blocked.BlockedLog()
    log._stacks = blocked._GrowingFile("stacks")
    later = [3, 2]
    read = posix.pread

    def block(port):
        os.write(log.descriptor, json.dumps([os.getpid(), "::1", port, ""]).encode() + b"\n")
        log._read_entries(blocked.SIGNAL, None)

    def read_and_be_interrupted(*arguments):
        data = read(*arguments)
        if later:
            block(later.pop())
        return data

    monkeypatch.setattr(posix, "pread", read_and_be_interrupted)
    with collect_blocked() as found:
        block(1)
        block(4)
    os.close(log.descriptor)
    os.close(log._stacks.descriptor)
    assert [connection.port for connection in found] == [1, 2, 3, 4]
