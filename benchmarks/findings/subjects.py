"""The real findings of `known_bugs.py` and `rechecks.py`, with their fixes and edits that fix nothing."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Edit:
    """A change of a project: texts that are replaced in its files, or another release of its server."""

    texts: Mapping[str, str] = field(default_factory=dict)
    release: str = ""


@dataclass(frozen=True)
class Subject:
    """A bug in a real system.

    Attributes:
        files: The target, and then the files beside it.
        affected: The release with the bug. "" stands for Debian 12's, or the one of demi's own environment.
        mark: A regular expression that the trace of this bug matches.
        options: Further arguments of `demi fuzz`.
        variant: Texts that are replaced in the files before the search.
        build: The command that compiles the server, after each change of the files.
    """

    files: tuple[str, ...]
    edits: Mapping[str, Edit]
    affected: str = ""
    mark: str = ""
    options: tuple[str, ...] = ()
    fix: Edit | None = None
    partial_fix: Edit | None = None
    variant: Mapping[str, str] = field(default_factory=dict)
    build: tuple[str, ...] = ()


def replacing(old: str, new: str) -> Edit:
    return Edit({old: new})


def report(
    files: tuple[str, ...], mark: str, *, affected: str, unfixed: str, fixed: str
) -> Subject:
    """Return a subject that is rechecked only on two other releases."""
    edits = {"release": Edit(release=unfixed)}
    return Subject(files, edits, affected, mark, fix=Edit(release=fixed))


OTHER_ORDER = replacing('NAMES = "n1", "n2", "n3"', 'NAMES = "n3", "n1", "n2"')
NATS_EDITS = {
    "logging": replacing("-js", "-D -js"),
    "names": replacing("-n {name}", "-n server-{name}"),
    "timers": replacing("period=2", "period=3"),
    "first leader": OTHER_ORDER,
}
ETCD_EDITS = {
    "logging": replacing("--data-dir", "--logger zap --log-level debug --data-dir"),
    "names": replacing("--data-dir data", "--data-dir state --initial-cluster-token production"),
    "timers": replacing(
        "--data-dir", "--heartbeat-interval 250 --election-timeout 2500 --data-dir"
    ),
    "first leader": OTHER_ORDER,
    "release": Edit(release="etcd-3.4.16"),
}
RAFT_FILES = "benchmarks/findings/known/raft_node.py", "targets/hashicorp_raft/node.go"
RAFT_SETTINGS = "config.CommitTimeout = 200 * time.Millisecond"
RAFT_EDITS = {
    "logging": replacing('"INFO"', '"DEBUG"'),
    "names": replacing('"raft.db"', '"a-longer-name-for-the-log.db"'),
    "timers": replacing(RAFT_SETTINGS, RAFT_SETTINGS.replace("200", "130")),
    "first leader": replacing(
        RAFT_SETTINGS,
        f'{RAFT_SETTINGS}\nif name == "n2" {{ config.HeartbeatTimeout = 600 * time.Millisecond }}',
    ),
    "release": Edit(release="raft-1.3.11"),
}
SYNCOBJ_CALL = "values.add(request)"

REPORTS = {
    "redis-12761": Subject(
        ("benchmarks/findings/known/redis_12761.py",),
        affected="redis-7.2.3",
        mark="corrupted cluster config",
        edits={
            "logging": replacing("--appendonly", "--loglevel debug --appendonly"),
            "names": replacing("--appendonly", "--cluster-config-file members.conf --appendonly"),
            "timers": replacing("--appendonly", "--hz 5 --cluster-node-timeout 8000 --appendonly"),
            "clients": replacing("faults=", "period=3, faults="),
            "release": Edit(release="redis-7.2.4"),
        },
        fix=Edit(release="redis-7.2.11"),
    ),
    "nats-5644": Subject(
        ("examples/jetstream_bucket.py",),
        affected="nats-2.10.18",
        # The replicas also differ if one has deleted its stream as an orphan, which is another bug.
        mark=r'(?s)\A(?!.*orphaned stream).*"invariant":"replicas_agree"',
        edits={**NATS_EDITS, "release": Edit(release="nats-2.10.16")},
        fix=Edit(release="nats-2.10.19"),
    ),
    "patroni-3403": Subject(
        ("benchmarks/findings/known/patroni_3403.py",),
        affected="patroni-4.0.5",
        mark="(?s)_load_machines_cache.*Demoting self",
        edits={
            "logging": replacing('"scope"', '"log": {"level": "DEBUG"}, "scope"'),
            "names": replacing('"demo"', '"production"'),
            "timers": replacing('"failsafe_mode"', '"loop_wait": 7, "failsafe_mode"'),
            "release": Edit(release="patroni-4.0.4"),
        },
        fix=Edit(release="patroni-4.0.7"),
    ),
    "etcd-20418": report(
        ("benchmarks/findings/known/etcd_20418.py", "benchmarks/findings/known/etcd_calls.py"),
        '"invariant":"Linearizability"',
        affected="etcd-3.6.0",
        unfixed="etcd-3.6.4",
        fixed="etcd-3.6.12",
    ),
    "etcd-15247": report(
        ("benchmarks/findings/known/etcd_15247.py", "benchmarks/findings/known/etcd_calls.py"),
        "requested lease not found",
        affected="etcd-3.5.12",
        unfixed="etcd-3.4.16",
        fixed="etcd-3.5.15",
    ),
    "etcd-14370": report(
        ("benchmarks/findings/known/etcd_14370.py", "benchmarks/findings/known/etcd_calls.py"),
        # Values that were read can be lost too, but only with a file system that forgets new files.
        '"key":"never read/hang"',
        affected="etcd-3.4.16",
        unfixed="etcd-3.4.9",
        fixed="etcd-3.5.12",
    ),
    "etcd-11651": report(
        ("benchmarks/findings/known/etcd_11651.py", "benchmarks/findings/known/etcd_calls.py"),
        '"invariant":"(replicas_agree|nothing_lost)"',
        affected="etcd-3.4.3",
        unfixed="etcd-3.4.7",
        fixed="etcd-3.4.9",
    ),
    "etcd-17780": report(
        ("benchmarks/findings/known/etcd_17780.py", "benchmarks/findings/known/etcd_calls.py"),
        '"invariant":"replicas_agree"',
        affected="etcd-3.5.12",
        unfixed="etcd-3.4.16",
        fixed="etcd-3.5.15",
    ),
    "nats-6888": report(
        ("benchmarks/findings/known/nats_6888.py", "examples/jetstream.py"),
        '(?s)stream not found.*"invariant":"available"',
        affected="nats-2.10.20",
        unfixed="nats-2.10.22",
        fixed="nats-2.10.24",
    ),
    "nats-6753": report(
        ("benchmarks/findings/known/nats_6753.py", "examples/jetstream.py"),
        '"invariant":"nothing_lost"',
        affected="nats-2.10.18",
        unfixed="nats-2.10.24",
        fixed="nats-2.15.3",
    ),
    "syncobj-133": report(
        (
            "benchmarks/findings/known/syncobj_133.py",
            "benchmarks/findings/known/syncobj_members.py",
        ),
        '"invariant":"replicas_agree"',
        affected="pysyncobj-0.3.7",
        unfixed="pysyncobj-0.3.6",
        fixed="pysyncobj-0.3.8",
    ),
    "redis-12695": report(
        ("benchmarks/findings/known/redis_12695.py", "benchmarks/findings/known/redis_12761.py"),
        "slot_info_pairs_count",
        affected="redis-7.2.2",
        unfixed="redis-7.2.3",
        fixed="redis-7.2.11",
    ),
    "etcd-11689": Subject(
        (
            "benchmarks/findings/known/etcd_11689.py",
            "benchmarks/findings/known/etcd_calls.py",
            "benchmarks/findings/known/releases.py",
        ),
        affected="etcd-3.3.15",
        mark='(?s)fault.upgrade.*"invariant":"replicas_agree"',
        edits={"release": Edit(release="etcd-3.3.13")},
    ),
    "nats-6606": report(
        ("benchmarks/findings/known/nats_6606.py", "examples/jetstream.py"),
        '(?s)JetStream Shutdown.*"invariant":"available"',
        affected="nats-2.10.22",
        unfixed="nats-2.10.18",
        fixed="nats-2.12.1",
    ),
    "redis-9103": report(
        ("benchmarks/findings/known/redis_9103.py",),
        '(?s)fault.move.*no replica to fail over to.*"invariant":"available"',
        affected="redis-6.2.5",
        unfixed="redis-6.2.6",
        fixed="redis-7.2.3",
    ),
}
"""The bugs that have a public report and an affected release."""


def rolling_upgrade(release: str, *helpers: str) -> Subject:
    target = f"benchmarks/findings/known/{release.partition('-')[0]}_upgrade.py"
    return Subject(
        (target, "benchmarks/findings/known/releases.py", *helpers),
        {},
        release,
        options=("--each",),
    )


UPGRADES = {
    "etcd-upgrade": rolling_upgrade(
        "etcd-3.7.5", "benchmarks/findings/known/etcd_calls.py", "examples/etcd_cluster.py"
    ),
    "nats-upgrade": rolling_upgrade(
        "nats-2.14.5", "examples/jetstream.py", "examples/jetstream_bucket.py"
    ),
    "redis-upgrade": rolling_upgrade("redis-8.8.0"),
}
"""Supported upgrades, in which a search should find nothing. Each target names its older release."""

POSTGRES_FILES = ("benchmarks/findings/known/postgres_lists.py",)
STREAM_FILES = "benchmarks/findings/known/nats_stream.py", "examples/jetstream.py"
LOSS = '"invariant":"nothing_lost"'
ALWAYS_SYNCS = replacing("sync_interval: 2m", "sync_interval: always")
DAMAGED_STREAM = {'"power_loss_all"': '"damage_file", "crash", "terminate"', **ALWAYS_SYNCS.texts}

JEPSEN = {
    "postgres-serializable": Subject(
        POSTGRES_FILES, {}, "postgresql-12.3", '"key":"G2"', fix=Edit(release="postgresql-18.6")
    ),
    "postgres-repeatable-read": Subject(
        POSTGRES_FILES,
        {},
        "postgresql-12.3",
        '"key":"G2"',
        variant={'"serializable"': '"repeatable read"'},
        fix=replacing("faults=", 'level="snapshot-isolation", faults='),
    ),
    "galera-stale-read": Subject(
        ("benchmarks/findings/known/galera_lists.py", "examples/galera.py"),
        {},
        mark='"key":"G-single-realtime"',
        fix=replacing("wsrep_sync_wait = 0", "wsrep_sync_wait = 7"),
    ),
    "galera-crash-of-all": Subject(
        ("benchmarks/findings/known/galera_flush.py", "examples/galera.py"),
        {},
        mark=LOSS,
        fix=replacing("commit=0", "commit=1"),
    ),
    "mongodb-snapshot": Subject(
        ("benchmarks/findings/known/mongodb_lists.py",),
        {},
        "mongodb-4.2.6",
        '"invariant":"Transactions"',
        fix=replacing("w=1", 'w="majority"'),
    ),
    "nats-vanished-stream": Subject(
        STREAM_FILES,
        {},
        "nats-2.10.22",
        REPORTS["nats-6888"].mark,
        variant={'"power_loss_all"': '"crash", "crash_all"'},
        fix=Edit(release="nats-2.12.1"),
    ),
    "nats-lazy-fsync": Subject(STREAM_FILES, {}, "nats-2.12.1", LOSS, fix=ALWAYS_SYNCS),
    "nats-one-power-loss": Subject(
        STREAM_FILES,
        {},
        "nats-2.12.1",
        rf'(?s)\A(?!(.*?"id":"ext:power_loss){{2}}).*{LOSS}',
        variant={'"power_loss_all"': '"power_loss", "pause", "crash"'},
        fix=ALWAYS_SYNCS,
    ),
    "nats-damaged-block": Subject(
        STREAM_FILES,
        {},
        "nats-2.12.1",
        rf"(?s)the file \S+\.blk is.*{LOSS}",
        variant=DAMAGED_STREAM,
    ),
    "nats-damaged-snapshot": Subject(
        STREAM_FILES,
        {},
        "nats-2.12.1",
        r"(?s)the file \S+/snapshots/.*orphaned stream",
        variant=DAMAGED_STREAM,
    ),
}
"""Findings of Jepsen's analyses. Their targets name the kinds of faults, and have no scenario."""

STORES = "benchmarks/clusters/stores"
GO_BUILD = "go", "build", "-o", "server"
WITHOUT_POWER_LOSS = 'faults=["crash", "pause", "isolate", "cut"]'
LISTS_POWER_LOSS = {'faults=["crash",': 'faults=["power_loss", "crash",'}
"""Only the partial fixes list the fault that exposes them, so that the finding cannot already have it."""
RESTORES_VOTE = {"n.term = r.Term\n": "n.term, n.vote = r.Term, r.Vote\n"}
SAVES_VOTE = "n.host.Write(Record{Term: n.term, Vote: n.vote})\n"
OVERWRITES = 'write("snapshot", line(snapshot)) // in place'

RECHECKS = {
    "chain-forgotten-vote": Subject(
        (
            *(f"{STORES}/common/{name}" for name in ("target.py", "go.mod", "host.go", "main.go")),
            *(f"{STORES}/raft/{name}" for name in ("mistakes.go", "raft.go", "store.go")),
        ),
        {"timers": replacing("{heartbeat}", "260ms")},
        variant={
            **{fixed: faulty for faulty, fixed in RESTORES_VOTE.items()},
            "settings=settings": f"{WITHOUT_POWER_LOSS}, settings=settings",
        },
        build=GO_BUILD,
        fix=Edit(RESTORES_VOTE),
        partial_fix=Edit(
            {**RESTORES_VOTE, f"{SAVES_VOTE}\tn.host.Sync()\n": SAVES_VOTE, **LISTS_POWER_LOSS}
        ),
    ),
    "relay-overwritten-snapshot": Subject(
        (
            f"{STORES}/snapshots/target.py",
            f"{STORES}/snapshots/store.go",
            "tests/fuzzer/relays/project/operations.py",
        ),
        {"threshold": replacing("-every {every}", "-every 130")},
        variant={
            'replace("snapshot", line(snapshot))': OVERWRITES,
            "go = demi.": "target = demi.",
            '"500"': '"100"',
            "    read=read,\n": f"    read=read,\n    {WITHOUT_POWER_LOSS},\n",
        },
        build=(*GO_BUILD, "store.go"),
        fix=replacing(OVERWRITES, 'replace("snapshot", line(snapshot))'),
        partial_fix=Edit(
            {
                OVERWRITES: 'check(os.WriteFile("draft", line(snapshot), 0o644))\n'
                '\tcheck(os.Rename("draft", "snapshot"))',
                **LISTS_POWER_LOSS,
            }
        ),
    ),
    "etcd-stale-read": Subject(
        ("benchmarks/findings/known/etcd_reads.py", "benchmarks/findings/known/etcd_calls.py"),
        ETCD_EDITS,
        fix=replacing("serializable=True", "serializable=False"),
        partial_fix=replacing("serializable=True", "serializable=leads(host)"),
    ),
    "etcd-no-fsync": Subject(
        ("benchmarks/findings/known/etcd_no_fsync.py", "benchmarks/findings/known/etcd_calls.py"),
        ETCD_EDITS,
        fix=replacing("UNSAFE = NAMES", "UNSAFE = ()"),
        partial_fix=replacing("UNSAFE = NAMES", 'UNSAFE = "n2", "n3"'),
    ),
    "redis-everysec": Subject(
        ("benchmarks/findings/known/redis_everysec.py",),
        {
            "logging": replacing("--appendonly", "--loglevel debug --appendonly"),
            "names": replacing("--appendonly", "--appenddirname journal --appendonly"),
            "timers": replacing("--appendonly", "--hz 25 --appendonly"),
            "clients": replacing("faults=", "period=3, faults="),
            "release": Edit(release="redis-8.6.2"),
        },
    ),
    "sentinel": Subject(
        ("benchmarks/findings/known/sentinel.py",),
        {
            "logging": replacing('REDIS = "', 'REDIS = "loglevel debug\\n'),
            "names": replacing(" main ", " production "),
            "timers": replacing("main 2000", "main 3500"),
            "first leader": Edit(
                {"{r1}": "{r2}", '"r1": REDIS, "r2": REPLICA': '"r1": REPLICA, "r2": REDIS'}
            ),
            "release": Edit(release="redis-7.2.11"),
        },
        partial_fix=replacing('REDIS = "', 'REDIS = "min-replicas-to-write 1\\n'),
    ),
    "syncobj-early-reply": Subject(
        (
            "benchmarks/findings/known/syncobj_early_reply.py",
            "benchmarks/findings/known/syncobj_store.py",
        ),
        {
            "logging": replacing(
                "values = ReplSet()",
                "import logging\nlogging.basicConfig(level=10)\nvalues = ReplSet()",
            ),
            "names": replacing(":7000", ":4321"),
            "timers": replacing("Period=0.1", "Period=0.07, appendEntriesPeriod=0.13"),
            "first leader": OTHER_ORDER,
            "release": Edit(release="pysyncobj-0.3.12"),
        },
        fix=replacing(SYNCOBJ_CALL, "values.add(request, sync=True, timeout=5)"),
        partial_fix=replacing(SYNCOBJ_CALL, f"assert member.hasQuorum; {SYNCOBJ_CALL}"),
    ),
    "redis-12761": REPORTS["redis-12761"],
    "nats-5644": REPORTS["nats-5644"],
    # Fewer than one in ten runs of the default search show each of the last three.
    "nats-lost-write": Subject(
        ("examples/jetstream.py",), {**NATS_EDITS, "release": Edit(release="nats-2.9.14")}
    ),
    "raft-snapshot-loop": Subject(
        RAFT_FILES,
        RAFT_EDITS,
        options=("--invariant=catches_up",),
        partial_fix=replacing("time.Second, 4, 2", "time.Second, 4, 16"),
    ),
    "raft-stuck-transfer": Subject(RAFT_FILES, RAFT_EDITS, options=("--invariant=commits",)),
}
