"""Maelstrom's workloads. An argument is named after its field, and a result after its entry in `REPLIES`."""

from demi.authoring.workloads.workload import BuiltInWorkload, Traits
from demi.authoring.workloads.workload import OperationKind as Kind
from demi.core.clusters.effects import CONSUMES, INSERTS, TRANSACTS, WRITES_KEY
from demi.targets.maelstrom import generators, ledgers

_COUNTER = {"add": Kind(("delta",), effect=INSERTS), "read": Kind(result="sum")}
KINDS = {
    "echo": BuiltInWorkload(
        {"echo": Kind(("echo",), "echo")}, generators.generate_echoes, ledgers.Echo
    ),
    "unique-ids": BuiltInWorkload(
        {"generate": Kind(result="id")}, generators.generate_ids, ledgers.UniqueIds
    ),
    "broadcast": BuiltInWorkload(
        {"broadcast": Kind(("message",)), "read": Kind(result="messages")},
        generators.generate_broadcasts,
        ledgers.Broadcast,
    ),
    "g-set": BuiltInWorkload(
        {"add": Kind(("element",), effect=INSERTS), "read": Kind(result="elements")},
        generators.generate_elements,
        ledgers.GrowingSet,
    ),
    "g-counter": BuiltInWorkload(_COUNTER, generators.generate_increments, ledgers.Counter),
    "pn-counter": BuiltInWorkload(_COUNTER, generators.generate_deltas, ledgers.Counter),
    "kafka": BuiltInWorkload(
        {
            "send": Kind(("key", "msg"), "offset"),
            "poll": Kind(("offsets",), "logs", CONSUMES),
            "commit_offsets": Kind(("offsets",)),
            "list_committed_offsets": Kind(result="offsets"),
        },
        generators.generate_kafka,
        ledgers.Kafka,
        traits=Traits(has_dependent_operations=True),
    ),
    "lin-kv": BuiltInWorkload(
        {
            "read": Kind(("key",), "value"),
            "write": Kind(("key", "value"), effect=WRITES_KEY),
            "cas": Kind(("key", "from", "to")),
        },
        generators.generate_key_values,
        ledgers.KeyValue,
    ),
    "txn-rw-register": BuiltInWorkload(
        {"transact": Kind(("txn",), "registers", TRANSACTS)},
        generators.generate_register_transactions,
        ledgers.RegisterTransactions,
    ),
    "txn-list-append": BuiltInWorkload(
        {"transact": Kind(("txn",), "lists", TRANSACTS)},
        generators.generate_list_transactions,
        ledgers.ListTransactions,
    ),
}
