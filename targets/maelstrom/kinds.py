"""Maelstrom's workloads. An argument is named after its field, and a result after its entry in `REPLIES`."""

from demi.authoring.workloads.workload import OperationKind as Kind
from demi.authoring.workloads.workload import Workload
from demi.targets.maelstrom import generators, ledgers

_COUNTER = {"add": Kind(("delta",)), "read": Kind(result="sum")}
KINDS = {
    "echo": Workload({"echo": Kind(("echo",), "echo")}, generators.generate_echoes, ledgers.Echo),
    "unique-ids": Workload(
        {"generate": Kind(result="id")}, generators.generate_ids, ledgers.UniqueIds
    ),
    "broadcast": Workload(
        {"broadcast": Kind(("message",)), "read": Kind(result="messages")},
        generators.generate_broadcasts,
        ledgers.Broadcast,
    ),
    "g-set": Workload(
        {"add": Kind(("element",)), "read": Kind(result="elements")},
        generators.generate_elements,
        ledgers.GrowingSet,
    ),
    "g-counter": Workload(_COUNTER, generators.generate_increments, ledgers.Counter),
    "pn-counter": Workload(_COUNTER, generators.generate_deltas, ledgers.Counter),
    "kafka": Workload(
        {
            "send": Kind(("key", "msg"), "offset"),
            "poll": Kind(("offsets",), "logs"),
            "commit_offsets": Kind(("offsets",)),
            "list_committed_offsets": Kind(result="offsets"),
        },
        generators.generate_kafka,
        ledgers.Kafka,
    ),
    "lin-kv": Workload(
        {
            "read": Kind(("key",), "value"),
            "write": Kind(("key", "value")),
            "cas": Kind(("key", "from", "to")),
        },
        generators.generate_key_values,
        ledgers.KeyValue,
    ),
    "txn-rw-register": Workload(
        {"transact": Kind(("txn",), "registers")},
        generators.generate_register_transactions,
        ledgers.RegisterTransactions,
    ),
    "txn-list-append": Workload(
        {"transact": Kind(("txn",), "lists")},
        generators.generate_list_transactions,
        ledgers.ListTransactions,
    ),
}
