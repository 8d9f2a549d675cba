"""Compiled libraries with threads and sockets of their own are refused with the user's line."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytest.importorskip("grpc")

SERVICES = """
import demi
import grpc.aio

async def main(host):
    try:
        grpc.aio.server()
    except Exception:
        pass  # it ends the run all the same

target = demi.services("s", {"a": main, "b": None})

@target.input("b")
async def say():
    pass
"""
PROGRAM = """
import grpc

def main():
    grpc.insecure_channel("b:1")
"""
PROGRAMS = """
import demi
target = demi.programs("p", {"a": "program:main", "b": "program:main"})
"""


@pytest.mark.slow
@pytest.mark.parametrize(("text", "place"), [(SERVICES, "main:7"), (PROGRAMS, "program.main:5")])
def test_grpcio_is_refused_where_it_is_called(tmp_path: Path, text: str, place: str) -> None:
    """In a process of its own, since a refusal that comes too late ends it."""
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "target.py").write_text(text)
    done = subprocess.run(
        [sys.executable, "-m", "demi", "run", "target.py"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "COLUMNS": "200"},
    )
    said = done.stdout + done.stderr
    assert done.returncode == 2, said
    assert "grpcio is not supported" in said and "next demi init process" in " ".join(said.split())
    (where,) = [line for line in said.splitlines() if line.startswith("where")]
    assert where.endswith(place)
