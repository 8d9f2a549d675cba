"""`demi.replicated` from the outside, on a small store with planted defects."""

import re
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

import demi
from demi.core.events import REST
from demi.core.invariant import same_bug
from demi.render.cause import find_cause
from demi.render.outline import outline
from demi.scheduler.execute import Subject
from demi.trace.clusters.copies import copies_of

HERE = Path(__file__).parent
WORKLOADS = ["as_set", "as_log", "as_register", "as_queue", "as_lock", "as_transactions"]
pytestmark = pytest.mark.needs("ptrace")


@pytest.fixture(autouse=True)
def own_imports(monkeypatch):
    monkeypatch.setattr(sys, "path", sys.path.copy())
    yield
    sys.modules.pop("store", None)


def fuzz(name, defect="", **options):
    target = f"{HERE / 'stores.py'}:{name}"
    return demi.fuzz(target, settings={"defect": defect}, seed=1, **{"minimize": False, **options})


@pytest.mark.slow
def test_a_stale_read_of_a_log_is_found():
    (found,) = fuzz("as_log", "splits", runs=30).violations
    assert found.violation.fingerprint == "consistent/stale read"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "defect", "fingerprint"),
    [
        ("as_set", "wedges", "available/hang"),
        ("as_register", "splits", "Linearizability/register"),
        ("as_queue", "forgets", "nothing_lost/never read/hang"),
        ("as_lock", "splits", "consistent/two holders"),
        ("as_transactions", "splits", "Transactions/"),
    ],
)
def test_a_planted_defect_is_found(name, defect, fingerprint):
    (found,) = fuzz(name, defect, runs=30).violations
    assert found.violation.fingerprint.startswith(fingerprint)
    if name == "as_register":
        assert [row[0] for row in found.violation.detail.rows][-2:] == ["written", "last read"]


@pytest.mark.slow
def test_a_recovery_is_judged_although_it_outlasts_the_default_step_limit(monkeypatch):
    monkeypatch.setattr("demi.authoring.programs.EPISODE_STEPS", 100)
    (found,) = fuzz("without_limit", "wedges", runs=5).violations
    assert found.violation.fingerprint == "available/hang" and found.violation.step > 200
    sites = find_cause(found.best.trace).sites
    assert not [site for site in sites if "on client" in site.what]
    assert any("the client last logs" in site.what and "wedged" in site.what for site in sites)


@pytest.mark.slow
@pytest.mark.parametrize(("defect", "violated"), [("wedges", ["available"]), ("", [])])
def test_a_recovery_is_judged_although_idle_timers_have_used_up_the_run(
    monkeypatch, defect, violated
):
    monkeypatch.setattr("demi.authoring.programs.EPISODE_STEPS", 100)
    monkeypatch.setattr("demi.fuzzer.overtime.MAX_SILENT_TICKS", 0)
    monkeypatch.setattr("demi.fuzzer.hangs.MAX_EXTRA_STEPS", 0)
    hunt = fuzz("without_limit", defect, runs=5)
    assert [found.violation.invariant for found in hunt.violations] == violated


@pytest.mark.slow
@pytest.mark.parametrize("name", WORKLOADS)
@pytest.mark.parametrize("runs", [2, pytest.param(34, marks=pytest.mark.soak)])
def test_the_correct_store_passes(name, runs):
    hunt = fuzz(name, "syncs", runs=runs)
    assert not hunt.violations and hunt.activity.injected and hunt.activity.inconclusive is None


@pytest.mark.slow
def test_a_loss_is_reduced_to_one_restart_and_its_story_is_shown():
    (found,) = fuzz("as_set", "forgets", runs=30, minimize=True).violations
    trace = found.best.trace
    faults = [e.id[:-2] for e in trace if e.is_external and e.name.label != REST]
    stop, restart = faults  # The store forgets however it is stopped.
    assert stop in ("ext:fault.terminate(n1)", "ext:crash(n1)")
    assert restart == "ext:restart(n1)" and trace.externals == 2
    assert same_bug(found.run.violation.fingerprint, found.best.violation.fingerprint)
    value = found.best.violation.detail.text.split()[0]
    shown = [line for lines in outline(trace).notes.values() for line in lines]
    assert any(f"add({value}) on" in line or f"with add({value})" in line for line in shown)
    assert len(outline(trace).steps) <= 25 and shown[0].startswith(("!", "="))
    told = [site.what.partition(": ")[2] for site in find_cause(trace).sites]
    ending = "crashes" if stop == "ext:crash(n1)" else "gets SIGTERM"
    assert any(line.startswith(f"n1 {ending}, and restarts in ") for line in told)
    assert copies_of(trace)[0].value == int(value)
    files = {Path(site.frames[0].file).name for site in find_cause(trace).sites if site.frames}
    assert files == {"store.py"}


@pytest.mark.slow
def test_the_faults_of_a_trace_are_repeated_when_its_messages_have_changed():
    (found,) = fuzz("as_set", "forgets", runs=30).violations
    target = f"{HERE / 'stores.py'}:chatty_set"
    faults = [entry.id for entry in found.run.trace if entry.is_external]
    still = demi.replay(found.run, target, lenient=True)
    assert still.violation.invariant == "nothing_lost"
    fixed = demi.replay(found.run, target, lenient=True, settings={"defect": ""})
    assert fixed.violation is None and not fixed.absent
    assert [entry.id for entry in fixed.run.trace if entry.is_external] == faults


@pytest.mark.slow
def test_a_client_that_rests_for_longer_than_the_recovery_causes_no_outage():
    assert not fuzz("with_long_rest", runs=1).violations


@pytest.mark.slow
def test_only_the_endpoints_get_a_client():
    (found,) = fuzz("behind_proxies", "forgets", runs=30).violations
    lines = [line for entry in found.run.trace for line in entry.log if "begins" in line]
    clients = {name for line in lines for name in re.findall(r"\bn\d", line)}
    assert found.violation.invariant == "nothing_lost" and clients == {"n2", "n3"}


@pytest.mark.slow
def test_a_loss_that_needs_no_fault_is_found_in_the_first_run():
    (found,) = fuzz("without_faults", runs=1).violations
    assert found.violation.fingerprint == "nothing_lost/never read/hang"


@pytest.mark.slow
def test_servers_change_no_real_file():
    # For root, the usual temporary folder is private in any case.
    with TemporaryDirectory(dir=HERE) as folder:
        data = Path(folder, "data")
        data.write_text("precious")
        server = f"sh -c 'echo overwritten > {data}; cat {data}; exec sleep 1000'"
        target = demi.replicated("store", {"n1": server}, add="true", read="true").target
        with Subject(target, dict(target.defaults)) as subject:
            assert "overwritten" in subject.session(1).start().boot_logs[0]
        assert data.read_text() == "precious"


@pytest.mark.slow
def test_commands_in_a_toml_file():
    (found,) = demi.fuzz(HERE / "store.toml", seed=1, runs=10, minimize=False).violations
    assert found.violation.invariant == "nothing_lost"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "cause"),
    [
        ("never_set_up", "ZeroDivisionError"),
        ("always_failing", "exited with 3: read-only"),
        ("wrong_shape", "{'values': []}"),
    ],
)
def test_a_workload_that_cannot_work_is_an_error_with_its_cause(name, cause):
    with pytest.raises(demi.TargetError) as raised:
        fuzz(name, runs=1)
    assert cause in raised.value.what


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({"add": "a"}, "add and read"),
        ({"add": "a {valeu}", "read": "b"}, "value"),
        ({"add": lambda hots: 0, "read": "b"}, "host"),
        ({"add": lambda client: 0, "read": "b"}, "client"),
        ({"add": "a", "read": "absent.py:read"}, "absent.py"),
        ({"add": "a", "read": "b", "timeout": 0}, "timeout"),
        ({"add": "a", "read": "b", "endpoints": ["n2"]}, "n1"),
        ({"add": "a", "read": "b", "endpoints": "n1"}, "list"),
        ({"transact": "a", "level": "serialisable"}, "serializable"),
        ({"add": "a", "read": "b", "faults": ["crahs"]}, "crash"),
    ],
)
def test_a_mistake_is_refused_before_anything_runs(options, named):
    with pytest.raises(demi.TargetError) as raised:
        demi.replicated("store", {"n1": "server"}, **options)
    assert named in str(raised.value)
