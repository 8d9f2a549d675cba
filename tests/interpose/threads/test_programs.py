"""Programs of the kinds users have run on the substitutes and compute what they should."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from demi.core.events import External, Kind
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

PROGRAMS = Path(__file__).with_name("programs.py")
STEPS = 200  # a server goes on polling for ever
RESULTS: dict[str, list[Any]] = {
    "pool": [[0, 1, 4, 9, 16, 25]],
    "futures": [[0, 1, 4, 9, 16], [1, 2, 3], "late"],
    "tools": [True, False, ["timer", "a", "b"], False, True, False],
    "tcp": ["HELLO\n", "down"],
    "rpc": [5],
    "udp": [b"x", "late"],
    "web": [b"0", b"1", 404, "ConnectionRefusedError", "gaierror"],
    "aio": [5],
    "prints": ["written"],
    "local": [
        "import",
        (False, "fresh"),
        ("main", "fresh", True),
        ("other", "other", ["word"]),
        False,
    ],
}


@pytest.mark.slow
@pytest.mark.parametrize("name", RESULTS)
def test_a_program_computes_what_it_should(name: str) -> None:
    world, _ = run(name)
    assert world.observe().state(0) == RESULTS[name]
    world.reset(0)
    _walk(world)
    assert world.observe().state(0) == RESULTS[name], "another run"
    world.close()


def run(name: str) -> tuple[ThreadsWorld, list[str]]:
    world = ThreadsWorld(
        {"n1": Program(f"{PROGRAMS}:{name}")},
        observe=lambda threads, modules: list(modules["programs"].OUT),
    )
    return world, _walk(world)


def _walk(world: ThreadsWorld) -> list[str]:
    lines: list[str] = []
    for _ in range(STEPS):
        enabled = world.enabled()
        if not enabled:
            break
        step = world.take(enabled[0])
        assert step.failure is None
        lines += step.log
    return lines


def test_what_is_printed_is_in_the_run_and_nowhere_else(capfd: pytest.CaptureFixture[str]) -> None:
    world, lines = run("prints")
    world.close()
    assert lines == ["stdout: to stdout", "stderr: one", "stderr: two", "stdout: bytes"]
    assert capfd.readouterr() == ("", "")


@pytest.mark.slow
def test_http_is_recognized(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(Path(__file__).parents[3] / "examples")
    import http_counter  # type: ignore[import-not-found, unused-ignore]

    world = http_counter.make({"checked": False})
    (add,) = world.offer((External(Kind.INJECT, ("client",), "add"),))
    labels, shown = [], []
    world.take(add)
    for _ in range(30):
        event = world.enabled()[0]
        world.take(event)
        if event[0] == int(Kind.DELIVER):
            labels.append(world.label(event))
            shown.append(world.payload(event))
    assert [label for label in labels if "/" in label] == [
        "GET /",
        "200 GET /",
        "PUT /",
        "200 PUT /",
    ]
    put = {"call": "client/2", "status": 200, "body": {"count": 1}}
    assert shown[labels.index("200 PUT /")] == put
    world.close()


@pytest.mark.slow
def test_what_a_real_client_says_is_recognized() -> None:
    pytest.importorskip("redis", reason="redis-py is not installed")
    programs = PROGRAMS.with_name("redis_programs.py")
    world = ThreadsWorld(
        {
            "redis": Program(f"{programs}:server"),
            "c1": Program(f"{programs}:client", packages=("redis",)),
        }
    )
    said = []
    while world.enabled():
        event = world.enabled()[0]
        world.take(event)
        if event[0] == int(Kind.DELIVER):
            said.append((world.label(event), world.payload(event)))
    world.close()
    assert said[-5:] == [
        ("SET", ["SET", "a", "7"]),
        ("ok", "OK"),
        ("GET", ["GET", "a"]),
        ("bulk", "7"),
        ("fin", None),
    ]


def test_what_a_run_imports_is_as_new_in_the_next_one(tmp_path: Path) -> None:
    """A library imports `late` inside of a function, so the first run loads it and the others do not."""
    (tmp_path / "late.py").write_text("import threading\nLOCK, SEEN = threading.Lock(), []\n")
    (tmp_path / "library.py").write_text(
        "def use():\n    import late\n    with late.LOCK:\n        late.SEEN.append(1)\n"
        "    return len(late.SEEN)\n"
    )
    (tmp_path / "main.py").write_text(
        "import library\nOUT = []\ndef run(): OUT.append(library.use())\n"
    )
    program = Program("main:run", packages=("main", "library", "late"), path=(str(tmp_path),))
    world = ThreadsWorld({"a": program}, observe=lambda threads, modules: list(modules["main"].OUT))
    seen = []
    for seed in range(3):
        world.reset(seed)
        seen.append((world.observe().state(0), world.kernel.hosts[0].statements))
    world.close()
    assert seen == [seen[0]] * 3 and seen[0][0] == [1]
