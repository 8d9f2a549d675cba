"""A guess about a server's role may add trials, but changes no verdict. What is not tried is listed."""

import pytest

from tests.starter import run_python
from tests.verdicts.small_project import Jobs, SmallProject

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
MONITOR = '"monitor": ["sh", "-c", "while sleep 5; do echo alive; done"]'
BESIDE_MONITOR = (
    "endpoints=['n1'], exactly_once=True, faults={'crash': ['n1']}, recovery=6, steps=100"
)
DROPS_ALL = "from base import serve; serve({'add': lambda value: (), 'read': list})"


def list_notes(answer):
    return " / ".join(answer.lines["summary"]["notes"])


@pytest.mark.parametrize(("program", "code"), [("durable", 0), ("drops_all", 1)])
def test_a_monitor_is_no_worker(tmp_path, program, code):
    servers = f'{{"n1": "python3 -S {program}.py", {MONITOR}}}'
    answer = SmallProject(tmp_path, servers, BESIDE_MONITOR, drops_all=DROPS_ALL).fuzz()
    assert answer.code == code, answer


def test_a_marked_worker_must_do_the_jobs(tmp_path):
    servers = '{"n1": "python3 -S durable.py", "w1": demi.Server("sleep 100000", worker=True)}'
    answer = SmallProject(tmp_path, servers, BESIDE_MONITOR).fuzz()
    assert (answer.code, answer.lines["summary"]["activity"]["control"]) == (5, "needs no worker")


@pytest.fixture
def by_flag(tmp_path):
    project = Jobs(tmp_path, "3 repeats")
    project.edit("target.py", "switches ", "switches --role ")
    return project


def test_a_worker_is_tried_although_only_an_option_gives_its_role(by_flag):
    assert by_flag.explore("--max-executions 4").code == 1


def test_a_worker_that_looks_like_a_replica_is_listed_until_it_is_marked(by_flag):
    metrics = (
        "import _socket\nmetrics = _socket.socket()\nmetrics.bind(('', 9090))\nmetrics.listen()"
    )
    by_flag.edit("jobs.py", "time.sleep(0.5)", f"time.sleep(0.5)\n{metrics}")
    by_flag.edit("jobs.py", 'if "queue" in', "open('started', 'w').close()\nif \"queue\" in")
    answer = by_flag.explore("--max-executions 1")
    assert answer.code == 0 and "the requests of db, w1; mark" in list_notes(answer), answer
    command = "'python3 -S jobs.py switches --role worker'"
    by_flag.edit("target.py", command, f"demi.Server({command}, worker=True)")
    assert by_flag.explore("--max-executions 4").code == 1


UPGRADES = '{{"n1": demi.Server("python3 -S durable.py", upgrade="python3 -S durable.py {}")}}'


@pytest.mark.parametrize(("release", "code"), [("forgets", 1), ("same", 0)])
def test_an_exploration_upgrades_the_servers(tmp_path, release, code):
    options = "faults=['crash', 'upgrade'], period=2, recovery=7"
    answer = SmallProject(tmp_path, UPGRADES.format(release), options).explore("--max-executions 1")
    assert answer.code == code, answer
    assert code or "an upgrade" in answer.lines["summary"]["phases"]


def test_an_upgrade_that_is_no_fault_of_the_target_is_listed(tmp_path):
    project = SmallProject(tmp_path, UPGRADES.format("forgets"), "faults=['crash'], recovery=7")
    answer = project.explore("--max-executions 1")
    assert answer.code == 0 and "the upgrade of n1" in list_notes(answer), answer


ORDERS = """
    import sys, time
    from base import serve
    from wire import ask, connect

    jobs, stored, done = [], set(), []

    def submit(db, order):
        for step in STEPS:
            ask(db, step, order)

    STEPS = "enqueue", "store"
    if "database" in sys.argv:
        serve({
            "enqueue": jobs.append, "store": stored.add, "read": lambda: done,
            "take": lambda: jobs and [jobs.pop(0)], "ship": lambda job: job in stored and done.append(job),
        })
    if __name__ == "__main__":
        time.sleep(0.5)
        db = connect("db")
        db.settimeout(None)
    if "front" in sys.argv:
        serve({"add": lambda order: submit(db, order), "read": lambda: ask(db, "read")})
    while "worker" in sys.argv:
        for job in ask(db, "take") or time.sleep(0.5) or ():
            ask(db, "ship", job)
"""


@pytest.mark.parametrize("is_correct", [False, True])
@pytest.mark.parametrize("producer", ["api", "client"])
def test_a_producer_gets_a_brief_pause(tmp_path, producer, is_correct):
    roles = {"db": "database", "w1": "worker", **({"api": "front"} if producer == "api" else {})}
    servers = {name: f"python3 -S orders.py {role}" for name, role in roles.items()}
    endpoint, paused = ("api", "api") if producer == "api" else ("db", "w1")
    options = f"endpoints=['{endpoint}'], faults={{'pause': ['{paused}']}}, recovery=6"
    options += ", framing={7070: demi.Lines()}"
    project = SmallProject(tmp_path, repr(servers), options, orders=ORDERS)
    if is_correct:
        project.edit("orders.py", '"enqueue", "store"', '"store", "enqueue"')
    if producer == "client":
        project.edit(
            "target.py",
            "import add, connect, read",
            "import connect, read\nfrom orders import submit",
        )
        project.edit(
            "target.py",
            "target = ",
            "def add(client, value):\n    submit(client, value)\ntarget = ",
        )
    answer = project.explore("--max-executions 6")
    assert answer.code == int(not is_correct), answer
    assert is_correct or "submit (orders.py" in str(answer.lines["violation"]["point"])


SURVEY = """
from demi.core.target import as_target, configure
from demi.fuzzer.clusters.points.survey import make_survey
from demi.scheduler.execute import Subject
import target

built = as_target(target.target)
with Subject(built, configure(built)) as subject:
    print("an upgrade" in make_survey(subject, 1).phases)
"""


def test_a_survey_has_an_upgrade(tmp_path):
    options = "faults=['crash', 'upgrade'], period=2, recovery=7"
    SmallProject(tmp_path, UPGRADES.format("same"), options)
    done = run_python(["-c", SURVEY], tmp_path)
    assert done.stdout.strip() == "True", done.stderr


BACKS_UP = """
    import time
    from contextlib import suppress
    from base import store
    from wire import ask, connect

    while not time.sleep(2):
        with suppress(OSError):
            store("backup", ask(connect("n1"), "read"), "w")
"""


@pytest.mark.parametrize(("program", "code"), [("durable.py", 0), ("durable.py forgets", 1)])
def test_a_backup_that_only_makes_requests_is_no_worker(tmp_path, program, code):
    servers = repr({"n1": f"python3 -S {program}", "backup": "python3 -S backup.py"})
    options = "endpoints=['n1'], exactly_once=True, faults={'crash': ['n1']}, recovery=6"
    answer = SmallProject(tmp_path, servers, options, backup=BACKS_UP).fuzz("-n 2")
    assert answer.code == code, answer


@pytest.mark.parametrize(("switches", "code"), [("3", 0), ("3 repeats", 1)])
def test_a_worker_is_tried_although_a_script_starts_it(tmp_path, switches, code):
    project = Jobs(tmp_path, switches)
    (tmp_path / "start.sh").write_text('python3 -S jobs.py switches "$3" &\nwait\n')
    project.edit("target.py", "python3 -S jobs.py switches ", "sh start.sh jobs.py switches ")
    assert project.explore("--max-executions 4").code == code


@pytest.mark.parametrize(("switches", "code"), [("3", 0), ("3 repeats", 1)])
def test_a_worker_is_tried_although_only_a_variable_gives_its_role(tmp_path, switches, code):
    project = Jobs(tmp_path, switches)
    project.edit("jobs.py", '"queue" in sys.argv', '__import__("os").environ["ROLE"] == "queue"')
    for role in "queue", "worker":
        command = "python3 -S jobs.py switches"
        project.edit("target.py", f"{command} {role}", f"env ROLE={role} {command}")
    assert project.explore("--max-executions 4").code == code
