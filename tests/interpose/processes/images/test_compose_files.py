"""A Compose file means what it means to Compose."""

import json
import subprocess
import sys
from contextlib import closing
from textwrap import dedent

import pytest
from needs import require

import demi
from demi.core.errors import DemiError
from demi.core.events import Kind
from demi.core.text_files import skim_text
from demi.scheduler.execute import Subject
from demi.webapp.multiprocess.compose import read_compose

from .conftest import files_of

pytestmark = [pytest.mark.needs("ptrace", "cc"), pytest.mark.slow]


def service(script="read x", **keys):
    return {"image": "tools", "command": ["sh", "-c", script.replace("$", "$$")], **keys}


@pytest.fixture
def write(save, tmp_path):
    def write_file(services, top=None, **ours):
        content = {"services": services, **(top or {}), "x-demi": {"images": "images.tar", **ours}}
        (path := tmp_path / "compose.yaml").write_text(json.dumps(content, indent=1))
        return path

    return write_file


@pytest.fixture
def cli(tmp_path):
    def run_command(*words):
        command = [sys.executable, "-m", "demi", *words]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        return done.returncode, " ".join((done.stdout + done.stderr).split())

    return run_command


def run(path, *faults, **config):
    """Return the second at which each line was last printed, in a run with faults at its end."""
    with closing(Subject(read_compose(path)[0].target, config).world) as world:
        lines = dict.fromkeys(world.reset(0).log, 0)
        while events := world.enabled():
            step = world.take(min(events, key=lambda event: event[0] == Kind.TIMER))
            lines |= dict.fromkeys([*step.log, *["crash"] * bool(step.failure)], int(world.now))
        for fault in faults:
            lines |= dict.fromkeys(world.take(world.offer([fault])[0]).log, int(world.now))
        return lines


HEALTHY = {"db": {"condition": "service_healthy"}}


def test_services_start_when_their_conditions_hold(write):
    check = {"test": "echo probe; test -f /up || sleep 99", "interval": "2s", "timeout": "1s"}
    services = {
        "app": service(
            "echo app; read x", depends_on={"job": {"condition": "service_completed_successfully"}}
        ),
        "job": service("echo job; sleep 2", depends_on=HEALTHY),
        "db": service("sleep 3; : >/up; read x", healthcheck=check),
    }
    lines = run(write(services))
    assert lines["job"] == 5 and lines["app"] in (7, 8) and not {"probe", "crash"} & lines.keys()


def test_a_dependency_that_stays_unhealthy_is_an_error(write, save):
    save(
        Healthcheck={"Test": ["CMD-SHELL", "echo refused; false"], "Interval": 10**9, "Retries": 2}
    )
    with pytest.raises(demi.TargetError, match="failed 2 times, last with: refused"):
        run(write({"db": service(), "app": service(depends_on=HEALTHY)}))


@pytest.mark.parametrize(
    ("policy", "survives"), [("no", False), ("on-failure:1", False), ("always", True)]
)
def test_an_exit_is_a_crash_unless_the_service_is_restarted(write, policy, survives):
    script = "sleep 1; printf x >>/tries; test $(cat /tries) = xxx && echo up && read x"
    lines = run(write({"app": service(script, restart=policy)}))
    assert ("up" in lines, "crash" in lines) == (survives, not survives)


def test_a_service_that_never_stays_up_is_a_crash_after_all(write):
    assert "crash" in run(write({"app": service("exit 1", restart="always")}))


@pytest.mark.parametrize("search_start", [False, True])
def test_the_set_up_counts_as_synced_unless_the_start_is_searched(write, search_start):
    script = "cat /early /late; echo early >/early; sleep 2; echo late >/late; read x"
    path = write({"db": service(script, healthcheck={"test": "true", "interval": "1s"})})
    lines = run(path, demi.power_loss("db"), demi.restart("db"), search_start=search_start)
    assert ("early" in lines) != search_start and "late" not in lines


def test_names_variables_and_files_reach_the_container(write, tmp_path):
    (tmp_path / "app.env").write_text("PEER=172.20.0.9:80\n")
    (tmp_path / "key").write_text("from a file\n")
    network = {"inner": {"aliases": ["third"], "ipv4_address": "172.20.0.9"}}
    script = "cat /etc/hosts /run/secrets/key /conf; echo $(uname -n) $(id -u) $PEER {db} {1...4}; read x"
    services = {
        "db": service(
            hostname="first", container_name="second", networks=network, ports=["${UNSET}:1"]
        ),
        "app": service(
            script,
            hostname="me",
            user=5,
            env_file="app.env",
            links=["db:fourth"],
            secrets=["key"],
            configs=["conf"],
            cap_add=["X"],
        ),
    }
    path = write(
        services,
        {"secrets": {"key": {"file": "key"}}, "configs": {"conf": {"content": "inline\n"}}},
    )
    names = {f"172.20.0.9 {name}" for name in ("db", "first", "second", "third", "fourth")}
    assert run(path).keys() >= {*names, "from a file", "inline", "me 5 172.20.0.9:80 {db} {1...4}"}
    assert read_compose(path)[1].startswith("cap_add, ports: ignored")


@pytest.mark.parametrize(
    ("keys", "cause"),
    [
        ({"volumes": ["./docker.sock:/run/docker.sock"]}, "no socket"),
        ({"devices": ["./disk:/dev/sda"]}, "devices of the host"),
        ({"network_mode": "host"}, "network of the host"),
        ({"deploy": {"replicas": "many"}}, "cannot have many replicas"),
        ({"scale": 2, "networks": {"a": {"ipv4_address": "172.20.0.2"}}}, "both have the address"),
        ({"networks": {"a": {"ipv4_address": "172.20"}}}, "cannot have the address"),
        ({"depends_on": ["app"]}, "cycle"),
        ({"volumes": 3}, "volumes cannot be 3"),
        ({"healthcheck": {"test": "true", "interval": "soon"}}, "interval"),
        ({"user": "stranger"}, "no user 'stranger'"),
        (
            {"command": ["sh", "-c", r"true </dev/tty; echo '\033[1mno\033[0m!'; exit 1"]},
            "no!.*: exit 1 ",
        ),
        ({"command": "absent"}, "no program 'absent'"),
        ({"image": "absent"}, "save it: "),
    ],
)
def test_a_service_that_cannot_run_is_refused_or_left_out(write, keys, cause):
    services = {"app": service(**keys), "other": service("echo up; read x")}
    with pytest.raises(demi.TargetError, match=cause):
        run(write(services))
    assert "up" in run(write(services, without=["app"]))


def test_no_file_holds_a_secret_and_a_finding_is_gone_with_a_newer_image(
    write, save, cli, tmp_path
):
    secrets = "opensesame", "s3cr3t", "in-a-url", "from/a file"

    def release(script):
        leak = b'echo "$DB_PASSWORD $API_TOKEN ${URL#*:*:} $(cat /run/secrets/key) $TLS_KEY"'
        send = (
            b"%s >/dev/tcp/db/7; printf '\\377\\1\\2\\3\\4\\5\\6\\377%%s' $API_TOKEN >/dev/udp/db/7"
            % leak
        )
        serve = b"#!/bin/bash\nwhile read x; do %s; %s; sleep 1; %s; done" % (
            leak,
            send,
            script,
        )
        save(
            {**files_of("bash"), "serve": serve},
            Cmd=["/serve"],
            Env=["DB_PASSWORD=opensesame", "URL=db://me:in-a-url@db", "TLS_KEY=/certs/own.pem"],
        )

    release(b"exit 3")
    (tmp_path / "key").write_text("from/a file\n")
    app = {"image": "tools", "environment": {"API_TOKEN": "s3cr3t"}, "secrets": ["key"]}
    listen = (
        "import signal, socket; s = socket.create_server(('', 7)); c = s.accept(); signal.pause()"
    )
    write(
        {"app": app},
        {"secrets": {"key": {"file": "key"}}},
        servers={"db": {"command": [sys.executable, "-Sc", listen]}},
        lines=[7],
        inputs={"poke": {"to": ["app"], "run": "poke"}},
    )
    code, found = cli("fuzz", "compose.yaml", "--seed", "1", "-j", "1", "--no-minimize")
    assert code == 1 and cli("replay", "1")[0] == cli("minimize", "1")[0] + 1 == 1, found
    assert cli("export", "1", "--to", "html", "-o", "page.html")[0] == 0
    shown = cli("--show-secrets", "--json", "view", "1")[1]
    assert "*** *** ***@db *** /certs/own.pem" in shown
    written = [path for path in tmp_path.glob(".demi/**/*") if path.is_file()]
    texts = [
        found,
        shown,
        *(skim_text(path, DemiError) for path in (*written, tmp_path / "page.html")),
    ]
    assert any("app>db:***" in text and "ff2a2a2a2a2a2a" in text for text in texts)
    for secret in secrets:
        assert not any(secret in text or secret.encode().hex() in text for text in texts), secret
    release(b"true")
    assert "recorded with the images tools=" in cli("replay", "1")[1]
    assert cli("again", "1")[0] == 0


@pytest.mark.parametrize("status", [0, 1])
def test_the_test_commands_of_an_image_are_the_workload(write, save, cli, status):
    commands = {
        "first_up": ": >/tmp/up",
        "parallel_driver_use": "cat /tmp/up",
        "finally_check": f"exit {status}",
    }
    save(
        {
            f"opt/antithesis/test/v1/main/{name}": f"#!/bin/sh\n{text}".encode()
            for name, text in commands.items()
        }
    )
    ready = """echo '{"antithesis_setup": {"status": "complete"}}' >$ANTITHESIS_OUTPUT_DIR/sdk.jsonl; cat"""
    write({"app": service(ready)}, faults=[])
    code, output = cli("fuzz", "compose.yaml", "--seed", "1", "-j", "1", "-n", "2", "--no-minimize")
    assert (code, "finally_check failed" in output) == (status, bool(status)), output


def test_the_written_workload_asks_to_be_filled_in(save, cli, tmp_path):
    assert cli("init", "compose")[0] == 2
    (tmp_path / "stack.yml").write_text(json.dumps({"services": {"db": service(scale=2)}}))
    assert cli("init", "compose", "--from", "stack.yml")[0] == 0
    code, output = cli("fuzz", "demi.compose.yaml", "-j", "1")
    assert code == 2 and "the image tools has no program 'YOUR_CLIENT'" in output


def test_replicas_are_nodes_that_share_the_name_of_their_service(write, save):
    save({"etc/host.conf": b"multi on\n"})
    web = service(
        "sleep 1; uname -n; : >/up; read x", deploy={"replicas": "${COUNT:-2}", "x": "$X"}
    )
    services = {
        "db": web | {"healthcheck": {"test": "test -f /up", "interval": "2s"}},
        "idle": service("echo idle", scale=0),
        "app": service("cat /etc/hosts; read x", depends_on=HEALTHY | {"idle": {}}),
    }
    path = write(services, {"name": "shop"})
    lines = run(path)
    assert lines.keys() >= {"db-1", "db-2", "10.0.0.1 db", "10.0.0.2 db", "10.0.0.2 shop-db-2"}
    assert lines["10.0.0.3 shop-app-1"] == 2 and "idle" not in lines
    assert "deploy.x: ignored; idle: not started" in read_compose(path)[1]


@pytest.mark.parametrize("program", ["ping", "busybox"])  # The second uses a raw socket.
def test_services_have_their_fixed_addresses_and_answer_pings(write, save, tmp_path, program):
    require(program)
    save({"bin/ping": program, **files_of(program)})
    (tmp_path / "peers").write_text("172.20.0.2 192.168.7.7 127.0.0.1 172.20.0.99\n")
    script = (
        "sleep 1; for peer in $(cat /peers); do ping -c 2 $peer >/dev/null; echo $peer $?; done"
    )
    fixed = {"inner": {"ipv4_address": "172.20.0.2"}, "outer": {"ipv4_address": "192.168.7.7"}}
    services = {
        "app": service(
            f"cat /etc/hosts; {script}; read x", networks=["inner"], volumes=["./peers:/peers"]
        ),
        "db": service(networks=fixed),
    }
    inner = {"ipam": {"config": [{"subnet": "fd00::/64"}, {"subnet": "172.20.0.0/16"}]}}
    lines = run(write(services, {"networks": {"inner": inner, "outer": None}}))
    assert lines.keys() >= {"172.20.0.3 app", "172.20.0.2 db", "172.20.0.99 1"}
    assert lines.keys() >= {"172.20.0.2 0", "192.168.7.7 0", "127.0.0.1 0"}


def test_files_from_windows_may_use_anchors_extends_include_and_profiles(save, tmp_path):
    files = {
        "compose.yaml": """
            include: [part/more.yaml]
            x-common: &common {extends: {file: part/base.yaml, service: base}}
            services:
              first: {<<: *common, profiles: [chosen]}
              second: {<<: *common, profiles: [other]}
            x-demi: {images: images.tar}
        """,
        ".env": "COMPOSE_PROFILES=chosen\nIMAGE=tools\n",
        "part/base.yaml": """
            services:
              base:
                image: ${IMAGE}
                env_file: app.env
                volumes: [./data:/data]
                command: |
                  sh -c 'echo $$HOSTNAME $$WORD. $$(cat /data)
                  read x'
        """,
        "part/more.yaml": "services: {third: {extends: {file: base.yaml, service: base}}}",
        "part/app.env": "WORD=süß\n",
    }
    (tmp_path / "part").mkdir()
    (tmp_path / "part/data").write_text("given")
    for name, text in files.items():
        (tmp_path / name).write_text(dedent(text), "utf-8-sig", newline="\r\n")
    assert run(tmp_path / "compose.yaml").keys() == {"first süß. given", "third süß. given"}
