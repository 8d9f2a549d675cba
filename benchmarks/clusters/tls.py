"""Three systems that talk TLS with certificates made today, each with a race for `demi fuzz` to find.

    demi fuzz benchmarks/clusters/tls.py:etcd      three etcd servers, with mutual TLS on all connections
    demi fuzz benchmarks/clusters/tls.py:postgres  PostgreSQL with sslmode=require
    demi fuzz benchmarks/clusters/tls.py:https     curl, nginx and Node, with HTTPS on both hops

In each, two clients take a ticket by reading a counter and writing it back. `openssl` makes the certificate,
which is kept for the day so that traces replay.
"""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from os import getuid
from pathlib import Path

import demi
from demi.authoring.builder import TargetBuilder
from demi.history.operations import OK, Operation
from demi.targets import sql

HOSTS = "e1", "e2", "e3", "db", "proxy", "app"


def make_certificate() -> dict[str, bytes]:
    """Return the files of one self-signed certificate for all hosts."""
    folder = Path(tempfile.gettempdir(), f"demi-tls-{getuid()}-{datetime.now(UTC).date()}")
    if not (folder / "cert.pem").exists():
        folder.mkdir(mode=0o700, exist_ok=True)
        names = [*(f"DNS:{host}" for host in HOSTS), *(f"IP:10.0.0.{last}" for last in range(1, 6))]
        command = (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj /CN=demi"
            f" -addext subjectAltName={','.join(names)} -keyout key.pem -out cert.pem"
        )
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    return {name: (folder / name).read_bytes() for name in ("cert.pem", "key.pem")}


PEM = make_certificate()


def tickets(name: str, servers: Mapping[str, object], script: str, steps: int) -> TargetBuilder:
    """Return a target whose clients run a script that prints their ticket."""
    clients = dict.fromkeys(("c1", "c2"), demi.Server(files=PEM))
    target = demi.processes(
        name, {**servers, **clients}, prefix=[demi.Wait(seconds=2)], items=(2, 3), steps=steps
    )

    @target.input("c1", "c2")
    def take() -> list[str]:
        return ["sh", "-ec", script]

    @target.history
    def unique(operations: Sequence[Operation]) -> str | None:
        """No ticket is given out twice."""
        taken = [operation.result for operation in operations if operation.status == OK]
        return f"tickets {taken}" if len({*taken}) < len(taken) else None

    return target


def etcd_member(name: str) -> demi.Server:
    cluster = ",".join(f"{member}=https://{{{member}}}:2380" for member in HOSTS[:3])
    options = [f"--name={name}", "--data-dir=data", f"--initial-cluster={cluster}"]
    options += [
        f"--{flag}-urls=https://{{{name}}}:2380"
        for flag in ("listen-peer", "initial-advertise-peer")
    ]
    options += [f"--{flag}-client-urls=https://{{{name}}}:2379" for flag in ("listen", "advertise")]
    tls = "cert-file=cert.pem", "key-file=key.pem", "trusted-ca-file=cert.pem", "client-cert-auth"
    options += [f"--{side}{option}" for side in ("", "peer-") for option in tls]
    return demi.Server(["etcd", *options], files=PEM)


ETCDCTL = "etcdctl --endpoints=https://{e1}:2379 --cacert=cert.pem --cert=cert.pem --key=key.pem"
etcd = tickets(
    "etcd_tls",
    {name: etcd_member(name) for name in HOSTS[:3]},
    f"n=$({ETCDCTL} get n --print-value-only); n=$((n + 1)); {ETCDCTL} put n $n >&2; echo $n",
    900,
)


def postgres_server() -> demi.Server:
    settings = {"ssl": "on", "ssl_cert_file": "../cert.pem", "ssl_key_file": "../key.pem"}
    server = sql.postgres.server("create table t(n int); insert into t values (0)", **settings)
    command = ["sh", "-c", 'chmod 600 key.pem; exec "$@"', "sh", *server.words]
    return replace(server, command=command, files={**server.files, **PEM})


PSQL = "psql -XqAt 'host=db user=postgres sslmode=require' -c"
postgres = tickets(
    "postgres_tls",
    {"db": postgres_server},
    f'n=$({PSQL} "select n + 1 from t"); {PSQL} "update t set n = $n"; echo $n',
    200,
)

NGINX = """
daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http {
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {
        listen 8443 ssl; ssl_certificate cert.pem; ssl_certificate_key key.pem;
        location / { proxy_pass https://{app}:8443; proxy_http_version 1.1; }
    }
}
"""
APP = """
const fs = require("fs");
let counter = 0;
require("https").createServer({cert: fs.readFileSync("cert.pem"), key: fs.readFileSync("key.pem")},
    (request, response) => {
        if (request.method == "PUT") counter = Number(request.url.slice(3));
        response.end(String(counter));
    }).listen(8443);
"""
CURL = "curl -fsS --cacert cert.pem"
https = tickets(
    "https",
    {
        "proxy": demi.Server(
            "nginx -e stderr -p . -c nginx.conf", files={**PEM, "nginx.conf": NGINX}
        ),
        "app": demi.Server("node app.js", files={**PEM, "app.js": APP}),
    },
    f"n=$({CURL} https://proxy:8443/n); {CURL} -X PUT https://proxy:8443/n/$((n + 1))",
    200,
)
