"""What tests need from the machine, and which of them are slow.

`@pytest.mark.needs("postgres", "ptrace")` skips a test, with the reason, where one of these is absent.
Each need is also a marker, so `-m postgres` selects the tests that need PostgreSQL. A fixture that is named
like a need implies it. A helper or a single case calls `require` instead.

Under `--require-needs`, an absent need fails the test, as does any other skip for something that is not
installed, unless `OPTIONAL` lists it.

On arm64, a test of processes is skipped unless `arm64.txt` lists it as having passed there.
"""

from __future__ import annotations

import functools
import os
import re
import shutil
import subprocess
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from demi.interpose.processes.programs import launch
from demi.interpose.processes.programs.launch import missing
from demi.linux.calls import IS_ARM64
from demi.servers.installed import installed

KAFKA_HOME = Path(os.environ.get("KAFKA_HOME") or Path(__file__).parents[1] / ".venvs" / "kafka")
POX_HOME = Path(os.environ.get("POX_HOME") or Path(__file__).parents[1] / ".venvs" / "pox")


def _program(*names: str) -> Callable[[], str]:
    return lambda: "" if any(map(installed, names)) else f"{names[0]} is not installed"


def _command(name: str) -> Callable[[], str]:
    return lambda: "" if shutil.which(name) else f"{name} is not on the PATH"


def _go_raft() -> str:
    from demi.targets.hashicorp_raft.build import find_missing

    return "Go or HashiCorp's Raft library is not installed" if find_missing() else ""


def _synctest() -> str:
    done = subprocess.run(
        "go doc testing/synctest.Test", shell=True, capture_output=True, check=False
    )
    return "Go 1.25 or later is not installed" if done.returncode else ""


def _compose() -> str:
    done = subprocess.run(
        "docker-compose version --short", shell=True, capture_output=True, check=False
    )
    is_usable = not done.returncode and not done.stdout.startswith(b"1.")
    return "" if is_usable else "docker-compose 2 or later is not installed"


def _namespaces() -> str:
    from demi.export.native.namespaces import find_obstacle

    return find_obstacle()


def _rust() -> str:
    # rustup's commands exist even for a user who has no toolchain.
    failed = subprocess.run("cargo -V", shell=True, capture_output=True, check=False).returncode
    return "this user has no Rust toolchain" if failed else ""


NEEDS: dict[str, Callable[[], str]] = {
    "ptrace": lambda: missing()[0],
    "namespaces": _namespaces,
    "postgres": _program("postgres"),
    "mariadb": _program("mariadbd"),
    "redis": _program("redis-server"),
    "kafka": lambda: "" if any(KAFKA_HOME.rglob("kafka_*.jar")) else "Kafka is not installed",
    "pox": lambda: "" if (POX_HOME / "pox.py").is_file() else "POX is not installed",
    "openvswitch": _program("ovs-vswitchd"),
    "ovs_testcontroller": _command("ovs-testcontroller"),
    "cc": _program("cc", "gcc"),
    "cxx": _command("c++"),
    "perl": _command("perl"),
    "go": _command("go"),
    "go_raft": _go_raft,
    "synctest": _synctest,
    "rust": _rust,
    "java": _command("javac"),
    "compose": _compose,
    "gdb": _command("gdb"),
    "openssl": _command("openssl"),
    "ss": _command("ss"),
    "ping": _command("ping"),
    "busybox": _command("busybox"),
    "node": _program("node"),
    "browser": _program("chromium", "chromium-browser", "chrome"),
    "firefox": _program("firefox", "firefox-esr"),
    "install": lambda: "",  # A package index; only the installation itself can tell.
}
"""For each need, a function that returns why it is absent, or an empty string."""

OPTIONAL = (
    # Servers that `.ci/install-servers` leaves out, because Debian lacks them or they take minutes.
    *("consul", "mongod", "mysqld", "nginx", "patroni", "POX", "rabbitmq", "Spark"),
    # Its package starts a service.
    "ovs-testcontroller",
    # Debian 12 has only its first version. The tests of the reader use its stored answers.
    "docker-compose",
    # Libraries that are not among the development tools.
    *("MySQLdb", "numpy", "protobuf", "pymongo"),
    # Other Pythons, cross compilers, a newer Go than Debian's, and the release that the README shows.
    *("Python 3.", "Go 1.19", "Go 1.25", "-linux-gnu-", "nats-server=2.9.10"),
)
"""What may be absent in CI, as the reason of a skip names it."""


def is_optional(reason: str) -> bool:
    return any(name.lower() in reason.lower() for name in OPTIONAL)


def is_forbidden_skip(reason: str) -> bool:
    absent = re.search(r".*(not installed|no program|because they need).*", reason)
    return absent is not None and not is_optional(absent[0])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]):
    report = yield
    is_checked = report.skipped and call.excinfo and item.config.getoption("--require-needs")
    if is_checked and is_forbidden_skip(reason := str(call.excinfo.value)):
        report.outcome = "failed"
        report.longrepr = (
            f"{reason}; run .ci/install-servers, or add it to OPTIONAL in tests/needs.py"
        )
    return report


@functools.cache
def why_absent(need: str) -> str:
    return NEEDS[need]()


_when_absent = [pytest.skip]


def require(*needs: str) -> None:
    """Skip the current test if one of these needs is absent.

    Under `--require-needs`, fail it unless that need is optional.
    """
    for reason in filter(None, map(why_absent, needs)):
        (pytest.skip if is_optional(reason) else _when_absent[0])(reason)


def require_program(program: str) -> None:
    """Do the same for the need that provides a program."""
    other_names = {
        "javac": "java",
        "mariadbd": "mariadb",
        "redis-server": "redis",
        "c++": "cxx",
        "rustc": "rust",
    }
    require(other_names.get(program, program))


def needs_of(item: pytest.Item) -> list[str]:
    named = [need for mark in item.iter_markers("needs") for need in mark.args]
    if unknown := [need for need in named if need not in NEEDS]:
        raise pytest.UsageError(f"{item.nodeid} needs {unknown[0]!r}; add it to tests/needs.py")
    implied = [name for name in getattr(item, "fixturenames", ()) if name in NEEDS]
    return sorted({*named, *implied})


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--require-needs", action="store_true", help="fail, not skip, where a need is absent"
    )
    parser.addoption("--untried", action="store_true", help="on arm64, run all tests of processes")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--require-needs"):
        _when_absent[0] = lambda why: pytest.fail(f"{why}; run .ci/install-servers", pytrace=False)
    for need in NEEDS:
        config.addinivalue_line("markers", f"{need}: set by needs({need!r})")


@pytest.hookimpl(tryfirst=True)  # before `-m` selects
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    quick_cases = Counter[str]()
    cases = Counter[str]()
    for item in items:
        function = item.nodeid.partition("[")[0]
        cases[function] += 1
        if (mark := item.get_closest_marker("soak_after")) and cases[function] > mark.args[0]:
            item.add_marker("soak")
        if (mark := item.get_closest_marker("slow_after")) and not item.get_closest_marker("slow"):
            quick_cases[function] += 1
            if quick_cases[function] > mark.args[0]:
                item.add_marker("slow")
        for need in needs_of(item):
            item.add_marker(need)
        if item.get_closest_marker("install") or item.get_closest_marker("browser"):
            item.add_marker("slow")


@pytest.hookimpl(tryfirst=True)  # before fixtures start their servers
def pytest_runtest_setup(item: pytest.Item) -> None:
    if _is_untried(item) and {"ptrace", "programs"} & {
        *needs_of(item),
        *getattr(item, "fixturenames", ()),
    }:
        pytest.skip(UNTRIED)
    require(*needs_of(item))


UNTRIED = "this test of processes has not passed on arm64 yet; --untried runs it"


@functools.cache
def _passed_on_arm64() -> set[str]:
    return {*Path(__file__).with_name("arm64.txt").read_text("utf-8").splitlines()}


def _is_untried(item: pytest.Item) -> bool:
    return (
        IS_ARM64
        and not item.config.getoption("--untried")
        and item.nodeid not in _passed_on_arm64()
    )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item):
    """Also skip a test that declares no need, as soon as it asks whether processes can be traced."""
    with pytest.MonkeyPatch.context() as patch:
        if _is_untried(item):
            patch.setattr(launch, "_probe_tracing", functools.cache(lambda: pytest.skip(UNTRIED)))
        return (yield)
