"""Small stores whose verdict depends on how faithful the faults and the workload are."""

from wire import ask

import demi


def make(name, arguments, program="", **options):
    return demi.replicated(
        name,
        {node: f"python3 -S {program or name}.py {words}" for node, words in arguments.items()},
        add=lambda host, value: ask(host, "add", value),
        read=lambda host: ask(host, "read"),
        **options,
    )


PAIR = {"n1": "primary {n1}", "n2": "replica {n1}"}
keepalive_lease = make("keepalive_lease", PAIR, faults=["cut_one_way"], fresh_reads=True)
reused_inode = make("reused_inode", {"n1": ""}, faults=["power_loss"], recovery=10)
synced_symlink = make("synced_symlink", {"n1": ""}, faults=["power_loss"], recovery=10)
damaged_log = make("damaged_log", {"n1": ""}, "synced_symlink", faults=["damage_file"], recovery=10)
two_writers = make(
    "two_writers",
    {"db": "", "n1": "{db}", "n2": "{db}"},
    endpoints=["n1", "n2"],
    faults=[],
    recovery=10,
)
one_server_twice = make(
    "one_server_twice",
    {"db": "", "n1": "{db}"},
    "two_writers",
    endpoints=["n1"],
    faults=[],
    recovery=10,
)
replicas_differ = make("replicas_differ", {"n1": "{n2}", "n2": "{n1}"}, faults=["cut"], recovery=10)
slow_retry = make("slow_retry", {"n1": "", "n2": "{n1}"}, faults=["cut"])
no_files = make("no_files", {"n1": "", "n2": "{n1}"}, "slow_retry", faults={"damage_file": ["n2"]})
never_syncs = make("never_syncs", {"n1": ""}, faults=["power_loss"], recovery=10)
never_syncs_or_recovers = make("never_syncs", {"n1": ""}, faults=["power_loss"])


def make_late_failover(role):
    programs = {"n1": "backup", "n2": role + " {n1} {n3}", "n3": "backup"}
    return demi.replicated(
        "late_failover",
        {node: f"python3 -S late_failover.py {words}" for node, words in programs.items()},
        add=lambda addresses, value: ask(addresses["n2"], "add", value),
        read=lambda addresses: ask(addresses["n2"], "read"),
        faults=["isolate"],
        period=2,
    )


acknowledges_early, waits_for_backups = map(make_late_failover, ("early", "waiting"))
drops_values = make("slow_start", {"n1": "drops"}, faults=[], prefix=[demi.Wait(seconds=9)])
slow_start = make("slow_start", {"n1": "keeps", "n2": "cache {n1}"}, faults={"crash": ["n1"]})


@slow_start.scenario
def crash_before_a_value_is_read(run):
    yield run.line(r"n1 add\(.*ok", "client")
    yield [demi.crash("n1"), demi.restart("n1")]
