"""Every command follows a trace that diverges under today's rules, and never blames the program for that."""

import gzip
import json
import shutil
from pathlib import Path

import pytest

import demi as api
from demi.console.session import plain_session, subject_of
from demi.core.clusters.client_lines import WORKLOAD_RULES
from demi.core.errors import InconclusiveError
from demi.machine.version import MACHINE_VERSION
from demi.testing import PytestOptions, replay_as_test
from demi.trace.codec import load
from demi.viewer.target_process import ReplayServer, answer

RELEASE = Path(__file__).parents[1] / "kept" / "cef331ff"
"""Release 0.7.0 has recorded the loss of a store that forgets everything in a crash."""
OLD = "old.jsonl.gz --target log.toml"
LOSS = "nothing_lost/read, then lost/hang"
CHANGED = "demi's rules have changed since release"
JOURNAL = """
with open("journal", "a+") as journal:
    journal.seek(0)
    items += map(int, journal)
forgetful = apply


def apply(name, *arguments):
    if name == "add":
        with open("journal", "a") as journal:
            print(arguments[0], file=journal)
    return forgetful(name, *arguments)


link = """
GREETINGS = """
import asyncio, demi

async def listen():
    heard = asyncio.Queue()
    async def hear(reader, writer):
        heard.put_nowait(await reader.read(1))
    await asyncio.start_server(hear, port=7000)
    first = await heard.get()
    assert first == b"b"
    await asyncio.sleep(100)

def greet(name):
    async def main():
        await asyncio.sleep(1)
        _, writer = await asyncio.open_connection("a", 7000)
        writer.write(name)
        await asyncio.sleep(100)
    return main

target = demi.services("greetings", {"a": listen, "b": greet(b"b"), "c": greet(b"c")})
"""
on_processes = pytest.mark.needs("ptrace")


def run(demi, line):
    return demi("--json", *line.split())


def about(done, topic):
    return [message for message in done.json if message.get("about") == topic]


def rewrite(path, change):
    """Call a function on the parsed lines of a trace, and write them back."""
    is_packed = path.suffix == ".gz"
    data = gzip.decompress(path.read_bytes()) if is_packed else path.read_bytes()
    lines = [json.loads(line) for line in data.splitlines()]
    change(lines)
    data = "".join(f"{json.dumps(line)}\n" for line in lines).encode()
    path.write_bytes(gzip.compress(data) if is_packed else data)


@pytest.fixture
def cluster(demi):
    shutil.copytree(RELEASE / "programs", demi.folder, dirs_exist_ok=True)
    (trace,) = RELEASE.glob("traces/log-*")
    shutil.copy(trace, demi.folder / "old.jsonl.gz")
    return demi


def fix_store(demi):
    store = demi.folder / "store.py"
    store.write_text(store.read_text().replace("\nlink = ", JOURNAL))


@pytest.fixture
def services(demi):
    """A trace whose events have other names than today, and which states the previous machine."""
    target = demi.folder / "greetings.py"
    target.write_text(GREETINGS)
    (found,) = api.fuzz(target, seed=1, minimize=False).violations
    path = found.run.save(demi.folder / "old.jsonl")
    path.write_text(path.read_text().replace(":chunk#", ":bytes#"))
    rewrite(path, lambda lines: lines[0].update(machine=MACHINE_VERSION - 1))
    return demi


def fix_services(demi):
    target = demi.folder / "greetings.py"
    target.write_text(GREETINGS.replace('== b"b"', 'in b"bc"'))


@pytest.mark.slow
@on_processes
def test_the_failure_is_recorded_anew_once_and_the_original_stays(cluster):
    original = (cluster.folder / "old.jsonl.gz").read_bytes()
    done = run(cluster, f"replay {OLD}")
    assert (done.code, done.last("summary")["fingerprint"]) == (1, LOSS), done.text
    assert about(done, "diverged")[0]["cause"].startswith(CHANGED)
    (new,) = cluster.folder.glob("traces/*.here.jsonl")
    header = load(new).header
    assert (header.machine, header.config["workload_version"]) == (MACHINE_VERSION, WORKLOAD_RULES)
    assert not about(run(cluster, f"replay {new} --target log.toml"), "diverged")
    assert run(cluster, f"export {OLD} --to native -o native").code == 0
    assert run(cluster, f"shell {OLD} --node n1 --ask true").code == 0
    assert [*cluster.folder.glob("traces/*")] == [new]
    assert (cluster.folder / "old.jsonl.gz").read_bytes() == original


@pytest.mark.slow
@on_processes
def test_a_regression_test_of_a_cluster_fails_until_the_fix(cluster):
    def check():
        return api.recheck(trace, "log.toml", folder=cluster.folder, variations=3)

    trace = cluster.folder / "old.jsonl.gz"
    rewrite(trace, lambda lines: lines[-1].update(variations={"runs": 2, "failed": [1, 2]}))
    result = check()
    assert result.verdict == "still there" and result.remarks[0].startswith(CHANGED)
    fix_store(cluster)
    assert check().passes


@pytest.mark.slow
@on_processes
def test_a_fault_that_cannot_be_repeated_is_no_pass(cluster):
    target = cluster.folder / "log.toml"
    target.write_text(target.read_text().replace('["crash"]', '["pause"]'))
    for line in "replay", "replay --lenient", "again", "minimize":
        done = run(cluster, f"{line} {OLD}")
        assert done.code == 5 and CHANGED in done.text, done.text
    for lenient in False, True:
        with pytest.raises(InconclusiveError, match=CHANGED):
            api.replay(cluster.folder / "old.jsonl.gz", target, lenient=lenient)


@on_processes
def test_a_trace_of_newer_workloads_is_refused_and_left_unchanged(cluster):
    path = cluster.folder / "old.jsonl.gz"
    rewrite(path, lambda lines: lines[0]["config"].update(workload_version=WORKLOAD_RULES + 1))
    newer = path.read_bytes()
    done = run(cluster, f"replay {OLD}")
    assert done.code == 2 and "or a later one" in done.last("error")["remedy"]
    assert path.read_bytes() == newer


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("replay", 1),
        ("replay --lenient", 1),
        ("again", 1),
        ("minimize", 0),
        ("debug --do continue", 0),
        ("why --max-time 1s", 0),
        ("what-if --at 1", 0),
        ("watch --line greetings.py:10", 0),
    ],
)
def test_each_command_goes_on_with_a_new_run(services, line, code):
    original = (services.folder / "old.jsonl").read_bytes()
    command, _, options = line.partition(" ")
    done = run(services, f"{command} old.jsonl --target greetings.py {options}")
    assert done.code == code and CHANGED in done.text, done.text
    assert any(load(path).violation for path in services.folder.glob("traces/*.jsonl"))
    assert (services.folder / "old.jsonl").read_bytes() == original


def test_the_functions_go_on_with_a_new_run(services):
    arguments = services.folder / "old.jsonl", services.folder / "greetings.py"
    replayed = api.replay(*arguments)
    assert replayed.violation == replayed.run.trace.violation is not None
    assert CHANGED in replayed.divergence
    assert api.replay(*arguments, lenient=True).violation
    assert api.minimize(*arguments).minimized.violation


@pytest.mark.slow
def test_only_a_recheck_can_call_it_gone_and_none_blames_the_program(services):
    fix_services(services)
    done = run(services, "replay old.jsonl --target greetings.py")
    assert done.code == 5 and done.last("error")["what"].startswith(CHANGED)
    assert "program has changed" not in done.text
    assert run(services, "again old.jsonl --target greetings.py").last("summary")["gone"] == 1


def test_a_trace_of_todays_rules_still_diverges(services):
    rewrite(services.folder / "old.jsonl", lambda lines: lines[0].update(machine=MACHINE_VERSION))
    done = run(services, "replay old.jsonl --target greetings.py")
    assert done.code == 4 and CHANGED not in done.text


def test_an_experiment_names_the_rules_and_makes_no_run(services, monkeypatch):
    monkeypatch.chdir(services.folder)
    path = services.folder / "old.jsonl"
    with subject_of(plain_session(), path, "greetings.py") as subject:
        server = ReplayServer(lambda _: subject, str(services.folder), lambda: False)
        _, branch = answer(server, ("what if", str(path), 1, load(path).entries[0].id, None))
    assert branch.problem.startswith(CHANGED) and not branch.path


def test_a_trace_that_must_reproduce_does_until_the_fix(services):
    def check():
        return replay_as_test(
            services.folder / "old.jsonl",
            PytestOptions(services.folder),
            "greetings.py",
            "violated",
        )

    assert check() is None
    fix_services(services)
    with pytest.raises(InconclusiveError, match=CHANGED):
        check()
