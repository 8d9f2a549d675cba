"""Second clients, tasks, faults, the baseline and the selection of tests, on the projects in `projects/`."""

import subprocess

import pytest
from prepared import build_once, install_libraries
from scratch_servers import run_client, scratch_server
from test_races import Project, postgres_folder

from demi.core.errors import ExitCode
from demi.trace.codec import load

pytest.importorskip("flask")
pytest.importorskip("requests")
pytestmark = pytest.mark.slow
QUEUES = "celery==5.7.0 dramatiq==2.2.1 huey==3.5.5 rq==3.1.0 arq==0.28.0 django-tasks==0.12.0"


def found(project, notes=False):
    """Return the severity of each saved finding, by its headline without the digest."""
    violations = (load(path).violation for path in project.folder.glob("traces/*.jsonl"))
    return {
        entry.group.removeprefix("Serial/").partition(" in ")[0]: entry.severity.value
        for entry in violations
        if notes or entry.severity.value != "note"
    }


def only(project, beginning):
    (path,) = (
        path
        for path in project.folder.glob("traces/*.jsonl")
        if load(path).violation.detail.key.startswith(beginning)
    )
    return path, load(path)


def words(done):
    return " ".join(done.stdout.split())


def test_each_defect_of_the_market_is_found_and_the_costliest_comes_first(tmp_path):
    project = Project("market", tmp_path)
    done = project.race("-k", "not adapter")
    assert found(project) == {
        "wrong state: table card": "failure",
        "wrong state: table item": "failure",
        "error: IndexError": "failure",
        "wrong state: table stock": "failure",
        "wrong state: table prize": "failure",
        "wrong state: outgoing POST pay.invalid": "failure",
        "sent twice: POST pay.invalid/charges": "possible",
        "half done: table account": "possible",
        "half done: table prize": "possible",
        "half done: table stock": "possible",
    }
    assert "POST /graphql: its GraphQL document is malformed" in words(done)
    summary = done.stdout.rpartition("\n\n")[2].splitlines()
    assert done.returncode == ExitCode.VIOLATION and len(summary) <= 24
    costs = [line.split()[2] for line in summary if line.startswith("VIOLATED")]
    assert costs == ["money", "money", "stock", "stock", "data", "error"]
    path, trace = only(project, "wrong state: table prize")
    assert trace.header.config["second_client"] == "user"
    assert project.demi("replay", str(path)).returncode == ExitCode.VIOLATION


def test_the_corrected_market_is_clean(tmp_path):
    project = Project("market", tmp_path, FIXED="1")
    assert project.race().returncode == ExitCode.OK
    assert not found(project)


def test_a_retry_that_charges_twice_is_possible_replays_and_is_gone_with_a_key(tmp_path):
    project = Project("market", tmp_path)
    project.race("-k", "adapter")
    path, trace = only(project, "sent twice")
    assert trace.violation.detail.condition and "market.py:" in trace.violation.detail.text
    calls = [entry.id for entry in trace.entries][:3]
    charge = "A>outside:POST pay.invalid/charges"
    assert calls == [f"{charge}#1", "A!response lost#1", f"{charge}#2"]
    assert "POSSIBLE" in project.demi("replay", str(path)).stdout
    debugged = project.demi("debug", str(path), "--at", "1", "--do", "p 'key', key")
    assert "('key', 1)" in debugged.stdout
    assert "still" in project.demi("again", "2").stdout
    project.environment["FIXED"] = "1"
    assert "gone" in project.demi("again", "2").stdout


def test_a_crash_names_both_lines_and_fails_only_if_strict(tmp_path):
    project = Project("market", tmp_path)
    assert (
        project.race("-k", "transfer", "--demi-races-without", "faults").returncode == ExitCode.OK
    )
    assert not found(project)
    assert project.race("-k", "transfer").returncode == ExitCode.NOTHING
    source = (project.folder / "market.py").read_text().splitlines()
    debit = next(number for number, line in enumerate(source, 1) if "balance - 10" in line)
    story = (
        f"after UPDATE account at market.py:{debit}, before UPDATE account at market.py:{debit + 1}"
    )
    assert story in only(project, "half done")[1].violation.detail.text
    assert project.race("-k", "transfer", "--demi-strict").returncode == ExitCode.VIOLATION
    wrong = project.race("--demi-races-without", "fault")
    assert wrong.returncode == pytest.ExitCode.USAGE_ERROR


def test_a_second_client_that_fails_is_listed_and_the_probe_takes_its_place(tmp_path):
    project = Project("market", tmp_path)
    done = project.race("-k", "only_basket", "--demi-races-without", "faults")
    assert "second client, because its POST /basket got status 409, not 201" in words(done)
    assert found(project)["lost update: table stock"] == "possible"


def test_a_baseline_lets_only_new_findings_fail(tmp_path):
    project = Project("market", tmp_path)
    assert project.race("-k", "cardSpend", "--demi-races-baseline").returncode == ExitCode.OK
    assert project.race("-k", "cardSpend", "--demi-strict").returncode == ExitCode.OK
    done = project.race("-k", "cardSpend or reader")
    assert done.returncode == ExitCode.VIOLATION and "table card" not in done.stdout
    (project.folder / "demi-baseline.toml").write_text("[[finding]]\nfingerprint = 1\n")
    done = project.race()
    assert done.returncode == pytest.ExitCode.USAGE_ERROR and "demi-baseline.toml:1" in done.stderr


def test_only_requests_that_run_a_changed_file_are_raced(tmp_path):
    project = Project("market", tmp_path)
    git = ["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.com"]
    for command in ("init", "add .", "commit -m first"):
        subprocess.run([*git, *command.split()], cwd=project.folder, check=True, timeout=600)
    selection = "-k", "cardSpend", "--demi-races-since"
    assert project.race(*selection, "HEAD").returncode == ExitCode.OK and not found(project)
    project.edit("market.py", "A shop", "The shop")
    assert project.race(*selection, "HEAD").returncode == ExitCode.VIOLATION
    assert project.race(*selection, "missing").returncode == pytest.ExitCode.USAGE_ERROR


def club(folder, **variables):
    for module in ("httpx", "jwt"):
        pytest.importorskip(module)
    return Project("club", folder, **variables)


@pytest.mark.parametrize("test", ["web_token", "flask_session"])
def test_a_second_user_gets_a_signed_token_and_the_rows_that_a_fixture_made(tmp_path, test):
    project = club(tmp_path)
    done = project.race("-k", test, "--demi-races-without", "faults")
    assert "client B comes from another user" in words(done)
    path, trace = only(project, "wrong state: table stock")
    assert trace.header.config["second_client"] == "owner"
    assert project.demi("replay", str(path)).returncode == ExitCode.VIOLATION


def test_an_unknown_signer_is_listed_and_a_polite_refusal_is_a_note(tmp_path):
    project = club(tmp_path)
    done = project.race("-k", "handmade or invite", "--demi-races-without", "faults")
    assert "second client, because its token was not signed by" in words(done)
    assert done.returncode == ExitCode.OK and not found(project)
    assert found(project, notes=True) == {"note: table session": "note"}


@pytest.mark.parametrize("route", ["rpc", "form"])
def test_methods_and_actions_at_one_url_are_operations(tmp_path, route):
    project = club(tmp_path)
    done = project.race("-k", f"test_{route}")
    assert "2 of 2 writing operations" in done.stdout
    assert f"POST /{route}#add" in only(project, "wrong state")[1].violation.detail.rows[0][1]


@pytest.mark.parametrize("library", ["stripe", "client", "coroutine", "function"])
def test_a_response_is_lost_in_mocks_of_httpx_and_of_a_provider(tmp_path, library):
    project = club(tmp_path, FIXED="1")
    done = project.race("-k", f"test_pay and {library}", "--demi-strict")
    assert "1 fault injected" in words(done) and not found(project, notes=True)
    del project.environment["FIXED"]
    project.race("-k", f"test_pay and {library}")
    call = "stripe/Charge.create" if library == "stripe" else "pay.invalid/charges"
    assert found(project) == {f"sent twice: POST {call}": "possible"}


@pytest.mark.needs("postgres")
@pytest.mark.parametrize("test", ["replaced", "mirror"])
def test_a_replica_of_django_uses_the_copy_of_its_primary(tmp_path, test):
    pytest.importorskip("pytest_django")
    with scratch_server("postgres") as client:
        assert not run_client(client, "create role app login createdb;")
        folder = postgres_folder(client)
        project = Project("replica", tmp_path, "-p pytest_django.plugin", POSTGRES_FOLDER=folder)
        project.race("-k", test)
    assert found(project) == {"wrong state: table page": "failure"}


@pytest.fixture(scope="module")
def queues(tmp_path_factory):
    """Return a folder for PYTHONPATH with the task queues, which demi does not depend on."""
    packages = [*QUEUES.split(), "fakeredis==2.42.0", "django~=5.2.0"]
    return str(
        build_once(tmp_path_factory, "queues", lambda new: install_libraries(new, *packages))
    )


def bookings(folder, queues, **variables):
    pytest.importorskip("pytest_django")
    plugins = "-p pytest_django.plugin -o pythonpath=."
    return Project("bookings", folder, plugins, PYTHONPATH=queues, **variables)


@pytest.mark.needs("install")
def test_the_defects_of_django_and_celery(tmp_path, queues):
    project = bookings(tmp_path, queues)
    done = project.race("-k", "eagerly or release or ship")
    assert done.returncode == ExitCode.VIOLATION
    assert found(project) == {
        "early job: bookings.confirm": "failure",
        "second delivery: task bookings.release": "failure",
        "never sent: job bookings.print_label": "possible",
    }
    assert (
        project.demi("replay", str(only(project, "early job")[0])).returncode == ExitCode.VIOLATION
    )


@pytest.mark.needs("install")
def test_their_corrections_are_clean_also_with_an_outbox(tmp_path, queues):
    project = bookings(tmp_path, queues, FIXED="1")
    assert project.race("-k", "eagerly or release or ship").returncode == ExitCode.OK
    assert not found(project)
    assert "never sent: job bookings.print_label" not in found(project, notes=True)


@pytest.mark.needs("install")
def test_a_second_user_of_django_an_early_acknowledgement_and_an_object(tmp_path, queues):
    project = bookings(tmp_path / "a", queues, EARLY_ACK="1")
    assert project.race("-k", "release").returncode == ExitCode.OK
    assert found(project, notes=True) == {"second delivery: task bookings.release": "note"}
    done = project.race("-k", "claim or object", "--demi-races-without", "faults")
    assert only(project, "wrong state")[1].header.config["second_client"] == "user"
    assert "task bookings.release: its arguments cannot be repeated" in words(done)


@pytest.mark.needs("install")
@pytest.mark.parametrize("test", ["mock and task", "mock and method", "function"])
def test_an_early_job_is_found_although_the_test_mocks_it(tmp_path, queues, test):
    project = bookings(tmp_path, queues)
    project.race("-k", test)
    assert found(project) == {"early job: bookings.confirm": "failure"}


@pytest.mark.needs("install")
@pytest.mark.parametrize("queue", ["huey", "dramatiq", "rq", "arq", "django_tasks", "command"])
def test_every_queue(tmp_path, queues, queue):
    project = Project("queues", tmp_path, PYTHONPATH=queues, QUEUE=queue)
    project.race()
    kinds = {key.partition(":")[0]: severity for key, severity in found(project).items()}
    early = {"django_tasks": {"early job": "possible"}, "command": {}}
    assert kinds == {"wrong state": "possible", **early.get(queue, {"early job": "failure"})}


_VISITS = """
from django.conf import settings
from django.core.mail import send_mail

settings.configure(EMAIL_BACKEND="django.core.mail.backends.locmem.EmailBackend")


@app.post("/visits")
def visit():
    sql("insert into door values (null, 0)")
    if "site" not in app.config:
        app.config["site"] = sql("select name from site")
    send_mail("a visit", "", "door@example.org", ["ann@example.org"])
    sql("insert into sign values (null, 'visited')")
    return {}


def test_visit(client):
    sql("create table site (id integer primary key, name text)")
    assert client.post("/visits").status_code == 200
"""


@pytest.mark.slow
def test_a_crash_after_a_mail_does_not_come_at_a_cached_read_before_it(tmp_path):
    project = Project("door", tmp_path)
    with (project.folder / "check_door.py").open("a") as file:
        file.write(_VISITS)
    output = " ".join(project.race("-k", "test_visit").stdout.split())
    assert "NOTE Serial/sent twice: mail" in output
    assert "never sent" not in output and "did not repeat" not in output
