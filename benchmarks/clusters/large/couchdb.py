"""Three CouchDB servers with their packaged script. Needs `couchdb` on the PATH."""

import json
import shutil
from pathlib import Path
from urllib.request import Request, urlopen

import demi

HOME = Path(shutil.which("couchdb") or "bin/couchdb").resolve().parents[1]
SETTINGS = """[chttpd]
bind_address = 0.0.0.0
[admins]
a = b
[cluster]
q = 1
seedlist = couchdb@{n1},couchdb@{n2},couchdb@{n3}
"""
START = (
    f'COUCHDB_ARGS_FILE=$PWD/vm.args COUCHDB_INI_FILES="{HOME}/etc/default.ini $PWD/local.ini"'
    f" exec {HOME}/bin/couchdb"
)


def member(name):
    arguments = f"-name couchdb@{{{name}}} -setcookie c -noinput"
    return demi.Server(["sh", "-c", START], {"local.ini": SETTINGS, "vm.args": arguments})


def call(host, method, path, body=None):
    headers = {"Authorization": "Basic YTpi"}
    with urlopen(Request(f"http://{host}:5984/{path}", body, headers, method=method)) as response:
        if response.status == 202:
            raise RuntimeError("accepted without a quorum")
        return json.load(response)


def setup(host):
    assert len(call(host, "GET", "_membership")["all_nodes"]) == 3
    if "values" not in call(host, "GET", "_all_dbs"):
        call(host, "PUT", "values")


target = demi.replicated(
    "couchdb",
    {name: member(name) for name in ("n1", "n2", "n3")},
    setup=setup,
    add=lambda host, value: call(host, "PUT", f"values/{value}", b"{}"),
    read=lambda host: {row["id"] for row in call(host, "GET", "values/_all_docs")["rows"]},
)
