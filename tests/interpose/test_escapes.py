"""Real things that an intercepted program reaches are stopped and named by call site."""

from __future__ import annotations

import ctypes
import gc
import os
import socket
import subprocess
import sys
import threading
import time
import types
from pathlib import Path
from typing import Any

import pytest

from demi.interpose.notices import Notices
from demi.interpose.python.call_sites import EscapeError, MissingError
from demi.interpose.python.patching import (
    StubModule,
    early_import_error,
    real_names,
)
from demi.interpose.python.sandbox import EscapeGuard, _connector, guarded, unguarded

HERE = "test_real_doors_are_shut"


def test_real_doors_are_shut(tmp_path: Path) -> None:
    guard = EscapeGuard()
    file = tmp_path / "read"
    file.write_text("x")
    doors = {
        "socket": socket.socket,
        "subprocess": lambda: subprocess.run([sys.executable, "-c", ""], check=False),
        "thread": lambda: threading.Thread(target=print).start(),
        "file": lambda: (tmp_path / "written").write_text("x"),
    }
    with guarded(guard):
        for kind, door in doors.items():
            with pytest.raises(EscapeError, match=f"a real {kind} escaped") as caught:
                door()
            assert caught.value.remedy
        assert file.read_text() == "x"
        with unguarded():
            socket.socket().close()
    socket.socket().close()
    assert [error.what.split()[2] for error in guard.seen] == list(doors)
    assert not (tmp_path / "written").exists()


def test_the_call_site_is_the_programs() -> None:
    def program() -> None:
        os.open("/dev/zero", os.O_WRONLY)

    with guarded(EscapeGuard()), pytest.raises(EscapeError) as caught:
        program()
    assert caught.value.where.startswith(
        f"{__name__}.test_the_call_site_is_the_programs.<locals>.program:"
    )


def test_a_stand_in_is_loud_about_what_it_lacks() -> None:
    stand_in = StubModule("time", {"time": lambda: 1.0}, time, absent=["clock_settime"])
    assert stand_in.time() == 1.0
    assert stand_in.CLOCK_MONOTONIC == time.CLOCK_MONOTONIC  # a constant does nothing
    with pytest.raises(MissingError, match=r"time\.thread_time is not supported") as caught:
        stand_in.thread_time()
    assert "test_a_stand_in_is_loud_about_what_it_lacks" in caught.value.where
    assert hasattr(stand_in, "perf_counter")  # importing a name is no use of it
    assert [error.what for error in stand_in.missed] == ["time.thread_time is not supported"]
    for name in ("clock_settime", "no_such_thing"):
        with pytest.raises(AttributeError) as plain:
            getattr(stand_in, name)
        assert not isinstance(plain.value, EscapeError)
    with pytest.raises(MissingError, match="refused: it encrypts"):
        StubModule("ssl", {}, why="it encrypts", remedy="use plain sockets").wrap_socket()


def test_a_program_imported_too_early_is_named() -> None:
    program = types.ModuleType("program.part")
    program.clock, program.fine = time.monotonic, 3  # type: ignore[attr-defined]
    modules = {"program.part": program, "programme": program}
    found = real_names(modules, [time, time.monotonic], ["program"])
    assert found == [("program.part", "clock")]
    assert "program.part.clock are the real ones" in str(early_import_error("program", found))


class Leaves:
    """What something of ours does when it is collected."""

    def __init__(self, path: Path) -> None:
        self.path, self.itself = path, self

    def __del__(self) -> None:
        self.path.write_text("x")


def test_what_garbage_does_is_not_the_programs_doing(tmp_path: Path) -> None:
    gc.collect()
    Leaves(tmp_path / "left")
    with guarded(EscapeGuard()) as guard:
        gc.collect()
    assert (tmp_path / "left").exists()
    assert guard.seen == []
    with guarded(EscapeGuard()), pytest.raises(EscapeError):
        (tmp_path / "written").write_text("x")


def test_a_compiled_client_is_refused_while_a_program_runs() -> None:
    """Also where the program inherits from it."""

    class Producer:
        def __init__(self, servers: str) -> None:
            self.servers = servers

    held: Any = _connector("kafka.Producer()", Producer)

    class Own(held):
        pass

    assert (held("a").servers, Own("b").servers) == ("a", "b")
    with guarded(EscapeGuard()):
        for client in (held, Own):
            with pytest.raises(EscapeError, match=r"a real socket escaped: kafka.Producer\(\)"):
                client("a")


def test_threads_of_compiled_code_are_told_of(monkeypatch: pytest.MonkeyPatch) -> None:
    notices = Notices()
    monkeypatch.setattr("demi.interpose.notices.compiled_packages", lambda: ["kafka"])
    threading.Thread(target=time.sleep, args=(0.05,)).start()  # of Python: seen by its substitute
    assert notices.take() == ()
    libc, thread = ctypes.CDLL(None), ctypes.c_ulong()
    libc.pthread_create(ctypes.byref(thread), None, libc.usleep, ctypes.c_void_p(300_000))
    (text,) = notices.take()
    assert text.startswith("compiled code (kafka) has started its own threads")
    libc.pthread_join(thread, None)
    assert notices.take() == ()
