"""Say which values the registers owe, after reads have returned older ones."""

from __future__ import annotations

from demi.core.clusters.client_lines import OK
from demi.core.clusters.evidence import MISSING, cite
from demi.core.clusters.operations import Call
from demi.core.invariant import MISSING_ON_A_SERVER, NEVER_READ, READ_THEN_LOST, Detail
from demi.history.workloads.deadlines import Debt
from demi.history.workloads.old_values import MissingValue, MissingValues


class RegisterLosses:
    """The missing values of one run, with the calls that show them.

    Attributes:
        first: The value that the run's first wrong read has missed, if that has returned an older one.
    """

    def __init__(self, writes: dict[int, Call]) -> None:
        self.values = MissingValues()
        self.first: MissingValue | None = None
        self._writes = writes
        self._first_reads: dict[int, Call] = {}
        self._last_reads: dict[tuple[str, str], Call] = {}
        self._owed: list[MissingValue] = []

    def begin_write(self, write: Call) -> None:
        _, value = write.arguments
        self._writes[value] = write
        self.values.begin_write(value, write.began)

    def note_success(self, call: Call, *, is_first: bool) -> None:
        """`is_first` says that no earlier call was wrong."""
        if call.name == "write":
            self.values.note_effect(call.key, call.arguments[1], call.ended)
            return
        self._first_reads.setdefault(call.result, call)
        self.values.note_read(call.server, call.key, call.result, call.began, call.ended)
        missing = self.values.open.get(call.key)
        if missing is not None and (call.began > missing.since or call.ended == missing.since):
            self._last_reads[call.server, call.key] = call
        if is_first:
            self.first = missing
        # Later values are owed only after these. A replica that always lags would else never stop owing.
        certain = [missing for missing in self.values.open.values() if missing.is_certain]
        self._owed = self._list_owed() if self._owed else certain

    def _list_owed(self) -> list[MissingValue]:
        return [missing for missing in self._owed if self.values.open.get(missing.key) is missing]

    def list_debts(self, last_fault: int) -> list[Debt]:
        """Return the values that a server has lacked since the last fault, the oldest first."""
        debts = []
        for missing in self._list_owed():
            reads = (self._last_reads[server, missing.key] for server in missing.lacking)
            read = max(reads, key=lambda call: call.ended, default=None)
            if read is not None and read.began > last_fault:
                identity = last_fault, missing.key, missing.since
                debts.append(Debt(identity, self._describe(missing, read), read.ended))
        return debts

    def _describe(self, missing: MissingValue, read: Call) -> Detail:
        value = missing.value
        write = self._writes[value]
        first_read = self._first_reads.get(value)
        if missing.having:
            key = MISSING_ON_A_SERVER
            text = f"{read.server} lacks it, although other servers have it"
        elif first_read is not None:
            key = READ_THEN_LOST
            text = "now no server has it"
        else:
            key = NEVER_READ
            text = "no server has ever returned it"
        rows = [("written", str(write), write.outcome)]
        if first_read is not None:
            rows.append(("first read", str(first_read), f"returns {value}"))
        rows.append(("last read", str(read), f"returns {read.result or 'nothing'}"))
        effect = "was acknowledged" if write.status == OK else "was read back"
        return Detail(
            (read.server,),
            f"{value} {effect} for {missing.key}, and {text}",
            key,
            rows=tuple(rows),
            evidence=cite(MISSING, read, [write], [value]),
        )
