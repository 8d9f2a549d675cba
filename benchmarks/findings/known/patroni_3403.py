"""With `failsafe_mode`, the primary is demoted although only etcd has failed. Needs etcd and PostgreSQL."""

import json
from os.path import dirname, realpath
from shutil import which

import pg8000.native

import demi

ETCD = ["e1", "e2", "e3"]
SMALL = {
    "shared_buffers": "1MB",
    "autovacuum": "off",
    "bgwriter_delay": "10s",
    "wal_writer_delay": "10s",
    "recovery_init_sync_method": "syncfs",
    "unix_socket_directories": "",
    "dynamic_shared_memory_type": "mmap",
}


def connect(host):
    return pg8000.native.Connection("postgres", host=host, ssl_context=False)


def setup(client):
    client.run("create table if not exists items(value int)")


def add(client, value):
    if client.run("select pg_is_in_recovery()")[0][0]:
        raise demi.Refused("not primary")
    client.run(f"insert into items values ({value})")


def read(client):
    return [row[0] for row in client.run("select value from items")]


def patroni(name):
    configuration = {
        "scope": "demo",
        "name": name,
        "etcd3": {"hosts": [f"{{{one}}}:2379" for one in ETCD]},
        "restapi": {"listen": "0.0.0.0:8008", "connect_address": f"{{{name}}}:8008"},
        "watchdog": {"mode": "off"},
        "postgresql": {
            "listen": "0.0.0.0:5432",
            "connect_address": f"{{{name}}}:5432",
            "data_dir": "data",
            "bin_dir": dirname(realpath(which("postgres") or ".")),
            "pgpass": "pgpass",
            "use_pg_rewind": True,
            "authentication": {
                "superuser": {"username": "postgres"},
                "replication": {"username": "copier"},
            },
            "parameters": SMALL,
            "pg_hba": ["host all all all trust", "host replication all all trust"],
            "basebackup": {"checkpoint": "fast"},
        },
    }
    if name == "p1":
        configuration["bootstrap"] = {
            "dcs": {"failsafe_mode": True},
            "initdb": ["no-sync", {"wal-segsize": "1"}, {"locale": "C"}],
        }
    return demi.Server(
        "patroni patroni.yml",
        files={"patroni.yml": json.dumps(configuration)},
        fatal="Demoting self",
        user="nobody",
    )


def etcd(name):
    members = ",".join(f"{one}=http://{{{one}}}:2380" for one in ETCD)
    peers, clients = f"http://{{{name}}}:2380", f"http://{{{name}}}:2379"
    return (
        f"etcd --name {name} --data-dir data --initial-cluster {members}"
        " --heartbeat-interval 500 --election-timeout 2500"
        f" --listen-peer-urls {peers} --initial-advertise-peer-urls {peers}"
        f" --listen-client-urls {clients} --advertise-client-urls {clients}"
    )


target = demi.replicated(
    "patroni_3403",
    {name: etcd(name) for name in ETCD} | {name: patroni(name) for name in ("p1", "p2")},
    faults={"crash": ETCD, "terminate": ETCD, "crash_all": ETCD},
    connect=connect,
    setup=setup,
    add=add,
    read=read,
    endpoints=["p1", "p2"],
    period=5,
    startup=120,
)


@target.scenario
def incident(run):
    *first, last = run.shuffled(ETCD)
    yield [demi.terminate(name) for name in first]
    yield run.seconds(10, 60)
    yield demi.terminate(last)
    yield run.seconds(10, 60)
    yield [demi.restart(name) for name in ETCD]
