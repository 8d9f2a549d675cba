"""Choose the moment at which a server has first failed to protect a value.

Each sentence states only what was sighted. One that says that files lack the value needs `Files.hidden` to
be empty, and none says more of a message than that it did not show the value.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from math import inf
from typing import NamedTuple

from demi.core.clusters.sightings import (
    ACKNOWLEDGES,
    ANSWERS,
    FAILED_SYNC,
    GETS,
    HEARS,
    READS,
    SERVES,
    STARTS,
    STOPS,
    STORES,
    WRITES_DELETED,
    Files,
    Moment,
    Sighting,
    ValueLog,
)
from demi.core.locations import CodePoint
from demi.faults.clusters.leader_terms import Term

UNSEEN = "unseen"
"""The rule for a server into whose files demi cannot see."""


class Look(NamedTuple):
    """What a server does at a moment that is worth reading, and the stack of its call on a file."""

    what: str
    at: Moment
    stack: tuple[CodePoint, ...] = ()


class Verdict(NamedTuple):
    rule: str
    sentence: str
    looks: Sequence[Look]


def _look_at(what: str, sighting: Sighting) -> Look:
    # The callers of a read only pass its bytes on, to the functions that run after it.
    return Look(what, sighting.at, sighting.stack[:1] if sighting.kind == READS else sighting.stack)


def _time_of(sighting: Sighting) -> str:
    return f"{sighting.at.seconds:.1f} s"


def _last(sightings: Sequence[Sighting]) -> Sighting | None:
    return sightings[-1] if sightings else None


class CopyJudge:
    """Applies the rules to the log of one value, whose sightings are in order."""

    def __init__(
        self,
        log: ValueLog,
        servers: Sequence[str],
        terms: Sequence[Term],
        *,
        is_minimized: bool,
        is_lasting: bool,
    ) -> None:
        """`is_lasting` says that the value stayed missing, and was not merely missed by one stale read."""
        self._is_minimized = is_minimized
        self._is_lasting = is_lasting
        self._log = log
        self._servers = servers
        self._terms = terms
        self._ack = _last([one for one in log.sightings if one.kind == ACKNOWLEDGES])
        self._answer = _last([one for one in log.sightings if one.kind == ANSWERS])

    def _list(
        self, node: str, *kinds: str, after: float = -1, until: float = inf
    ) -> list[Sighting]:
        """Return a server's sightings of some kinds, between two values of `Moment.order`."""
        own = (one for one in self._log.sightings if one.at.node == node and one.kind in kinds)
        return [one for one in own if after < one.at.order <= until]

    def _find_files(self, node: str, until: float) -> Files:
        last = _last(self._list(node, STORES, STOPS, until=until))
        return last.files if last else Files()

    def _list_writes(self, node: str, until: float) -> list[Sighting]:
        return [one for one in self._list(node, STORES, until=until) if one.files.written]

    def _can_search(self, node: str, until: float) -> bool:
        """Return whether demi could see into all that a server had written by then."""
        changes = self._list(node, STORES, STOPS, until=until)
        return not (self._log.file_limit or any(one.files.hidden for one in changes))

    def _has_had(self, node: str, until: float) -> bool:
        """Return whether a server has got the value, other than as a client's proxy."""
        if self._list_writes(node, until):
            return True
        senders = {one.other for one in self._list(node, GETS, until=until)}
        is_stored_elsewhere = any(self._list_writes(other, until) for other in self._servers)
        has_not_stored = self._can_search(node, until) and not self._list(node, WRITES_DELETED)
        is_only_proxy = senders.isdisjoint(self._servers) and is_stored_elsewhere and has_not_stored
        return bool(senders) and not is_only_proxy

    def explain_missing(self) -> Verdict | None:
        """Say why the wrong response lacks the value."""
        if (answer := self._answer) is None:
            return None
        node = answer.at.node
        until = answer.at.order
        if ack := self._ack:
            verdict = self._judge_unsynced_ack(ack, until) or self._judge_unsent_ack(ack, answer)
            if verdict := verdict or self._judge_leaders(ack, until):
                return verdict
        if self._has_had(node, until):
            return self._explain_server(node, until)
        return self._explain_lag(answer)

    def explain_unexpected(self) -> Verdict | None:
        """Say from where the server last took the value that it should not have returned."""
        if (answer := self._answer) is None:
            return None
        node = answer.at.node
        if (source := _last(self._list(node, GETS, READS, until=answer.at.order))) is None:
            return None
        verb = "read" if source.kind == READS else "got"
        text = f"{node} last {verb} it from {source.other} at {_time_of(source)}, and returned it"
        looks = [_look_at(f"{source.kind} it", source)]
        # A client names a value for the second time in order to remove it.
        receipts = self._list(node, GETS, until=source.at.order - 1)
        requests = [receipt for receipt in receipts if receipt.other not in self._servers]
        if source.kind == READS and requests[1:]:
            looks.append(_look_at("last gets it from a client", requests[-1]))
        return Verdict("unexpected", text, looks)

    def _look_at_ack(self, ack: Sighting) -> Look:
        """A proxy only passes on the acknowledgement of another server."""
        node = ack.at.node
        message = _last(self._list(node, GETS, HEARS, until=ack.at.order))
        is_passed_on = message and message.at.turn == ack.at.turn and message.other in self._servers
        if message and message.sent and is_passed_on and not self._list_writes(node, ack.at.order):
            return Look(f"replies to {node}", message.sent)
        return _look_at("acknowledges it", ack)

    def _look_at_receipt(self, node: str) -> list[Look]:
        receipts = self._list(node, GETS)
        return [_look_at("gets it", receipts[0])] if receipts else []

    def _judge_unsynced_ack(self, ack: Sighting, until: float) -> Verdict | None:
        """A minority had synced it at the acknowledgement, and a fault took a copy that never was."""
        order = ack.at.order
        unsynced = [
            node
            for node in self._servers
            if self._can_search(node, order)
            and not any(one.files.synced for one in self._list_writes(node, order))
        ]
        if 2 * len(unsynced) < len(self._servers):
            return None
        who = _join(unsynced) if len(unsynced) < len(self._servers) else "any server"
        holders = [node for node in unsynced if self._has_had(node, order)]
        stops = (one for one in self._log.sightings if one.kind == STOPS and one.at.node in holders)
        for stop in stops:
            node = stop.at.node
            writes = self._list_writes(node, stop.at.order)
            is_taken = not stop.files.written and self._can_search(node, stop.at.order)
            if not (is_taken and self._has_had(node, stop.at.order) and stop.at.order < until):
                continue
            last = _last(self._list(node, STORES, STOPS, until=stop.at.order - 1))
            if any(one.files.synced for one in writes) or (
                writes and not (last and last.files.written)
            ):
                continue  # It was safe for a time, or the server has destroyed it itself.
            if not writes and self._list(node, WRITES_DELETED):
                return self._explain_unwritten(node, until)
            text = f"{ack.at.node} acknowledged it at {_time_of(ack)}, before {who} had"
            text += f" synced it; {stop.other} at {_time_of(stop)} took the copy of {node}"
            if writes:
                look = _look_at("writes the copy that was not synced", _find_latest_copy(writes))
            else:
                text += ", which it had not written"
                look = _look_at("gets it", self._list(node, GETS)[0])
            return Verdict("early ack", text, [look, self._look_at_ack(ack)])
        return None

    def _judge_unsent_ack(self, ack: Sighting, answer: Sighting) -> Verdict | None:
        lacking = [node for node in self._servers if not self._has_had(node, ack.at.order)]
        is_minority = 2 * len(lacking) >= len(self._servers)
        # A server that had it by the time of its answer has lost it for another reason.
        has_kept = self._list_writes if self._list_writes(ack.at.node, inf) else self._has_had
        is_responder_behind = not has_kept(answer.at.node, answer.at.order)
        is_dropped = any(self._has_lost(node, answer.at.order) for node in self._servers)
        if not (is_minority and (is_responder_behind or is_dropped)):
            return None
        text = f"{ack.at.node} acknowledged it at {_time_of(ack)}"
        heard = self._list(ack.at.node, GETS, HEARS, until=ack.at.order)
        if self._log.sees_messages:
            text += f", before {_join(lacking)} had been seen to get it from a server"
        elif any(one.other in self._servers for one in heard):
            return None
        else:
            text += ", without hearing from any server since the write began"
        # What an acknowledgement waits for may have been decided when the request came.
        looks = [self._look_at_ack(ack), *self._look_at_receipt(ack.at.node)]
        return Verdict("unsent ack", text, looks)

    def _has_lost(self, node: str, until: float) -> bool:
        return bool(self._list_writes(node, until)) and not self._find_files(node, until).written

    def _judge_leaders(self, ack: Sighting, until: float) -> Verdict | None:
        """A server that leads without the value makes the others drop it, so it comes before them."""
        for term in self._terms:
            node = term.node
            heard = self._list(node, GETS, HEARS, after=ack.at.order, until=until)
            vote = _last([one for one in heard if one.sent and one.at.step <= term.first + 1])
            if vote is None or vote.sent is None or vote.other not in self._servers:
                continue
            order = vote.at.order
            if self._has_lost(node, order):
                if verdict := self._explain_server(node, order):
                    return verdict._replace(sentence=f"{verdict.sentence}; then it led")
            elif self._log.sees_messages and not self._has_had(node, order):
                text = f"{node} had not been seen to get it from a server, and led after a message from"
                if verdict := self._explain_sender("leader", text, vote):
                    return verdict
        return None

    def _explain_sender(self, rule: str, beginning: str, message: Sighting) -> Verdict | None:
        """Explain a message from a server that has had the value, to one that goes on without it."""
        sender = message.other
        if message.sent is None or not self._has_had(sender, message.sent.order):
            return None
        order = message.sent.order
        text = f"{beginning} {sender} at {_time_of(message)}"
        has_copy = self._find_files(sender, order).written
        if not has_copy and (verdict := self._explain_server(sender, order)):
            return verdict._replace(sentence=f"{verdict.sentence}; {text}")
        receiver = message.at.node
        looks = [Look(f"sends that message to {receiver}", message.sent)]
        heard = self._list(sender, GETS, HEARS, until=order)
        request = _last([one for one in heard if one.other == receiver])
        if rule == "leader" and request and request.at.turn != message.sent.turn:
            # The vote has been decided here, and has then waited for a connection or a sync.
            looks.insert(0, _look_at(f"last hears from {receiver} before that", request))
        if has_copy and (restart := self._find_silent_restart(sender, order)):
            # A restart that the minimizer has kept is needed for the failure.
            looks.insert(0 if self._is_minimized else len(looks), self._look_at_restart(restart))
        looks.append(_look_at("gets that message", message))
        return Verdict(rule, f"{text}, which had got it", looks)

    def _explain_lag(self, answer: Sighting) -> Verdict | None:
        node = answer.at.node
        heard = self._list(node, GETS, HEARS, until=answer.at.order)
        last = _last([one for one in heard if one.other in self._servers])
        looks = [_look_at("answers", answer)]
        text = f"{node} answered at {_time_of(answer)} without hearing from any server since the"
        if last is None:
            return Verdict("alone", f"{text} write", looks) if self._servers[1:] else None
        if not self._is_lasting and self._log.asked and last.at.order < self._log.asked.order:
            return Verdict("alone", f"{text} request", looks)
        if not self._log.sees_messages:
            return None
        text = (
            f"{node} had not been seen to get it from a server, and answered after a message from"
        )
        verdict = self._explain_sender("behind", text, last)
        if verdict is not None and verdict.rule == "behind":
            return verdict._replace(looks=[*looks, *verdict.looks])
        return verdict

    def _explain_server(self, node: str, until: float) -> Verdict | None:
        """Say what has become of the value on a server that has had it."""
        writes = self._list_writes(node, until)
        if not writes:
            return self._explain_unwritten(node, until)
        files = self._find_files(node, until)
        if files.written and not self._log.file_limit:
            return self._explain_unserved(node, files, until)
        # After a crash that has left the files alone, the last state is that of the stop.
        changes = self._list(node, STORES, STOPS, after=writes[-1].at.order, until=until)
        loss = next((one for one in changes if not one.files.written), None)
        if loss is None:
            return None
        # Until it stops, a server may write the value again from its memory.
        later = changes[changes.index(loss) :]
        end = next((at for at, one in enumerate(later) if one.kind == STOPS), len(later))
        is_hidden = any(one.files.hidden for one in later[: end + 1]) and not loss.files.keeps_older
        if is_hidden or self._log.file_limit:
            return self._explain_restart(node, until)
        name = _join([os.path.basename(path) for path in writes[-1].files.written])
        text = f"{loss.other} at {_time_of(loss)} took the copy of {node} in {name}"
        if loss.other == FAILED_SYNC:
            return Verdict("failed sync", text, [_look_at("gets the error", loss)])
        if loss.kind == STOPS:
            if writes[-1].files.synced:
                return Verdict("taken", text, [_look_at("writes it", _find_latest_copy(writes))])
            looks = [_look_at("writes the copy that was not synced", _find_latest_copy(writes))]
            if synced := _last([one for one in writes if one.files.synced]):
                looks.append(_look_at("destroys the synced copy", writes[writes.index(synced) + 1]))
            return Verdict("unsynced", f"{text}, which was not synced", looks)
        text = f"{node} destroyed its copy in {name} at {_time_of(loss)}"
        text += f", by `{loss.other}`" if loss.other else ""
        looks = [_look_at("destroys it", loss)]
        message = _last(self._list(node, GETS, HEARS, until=loss.at.order))
        is_ordered = message and message.at.turn == loss.at.turn and message.other in self._servers
        # A server that has the value itself is no reason to drop it.
        if message and is_ordered and not self._find_files(message.other, loss.at.order).written:
            text += f", on a message from {message.other}"
        elif restart := self._find_silent_restart(node, loss.at.order):
            text = f"{self._describe_restart(restart, until)}; it {text.removeprefix(f'{node} ')}"
            looks.insert(0, self._look_at_restart(restart))
        return Verdict("destroyed", text, looks)

    def _explain_unwritten(self, node: str, until: float) -> Verdict | None:
        if write := _last(self._list(node, WRITES_DELETED, until=until)):
            text = f"{node} wrote it at {_time_of(write)} to {write.other}, a file that was deleted"
            return Verdict("deleted", text, [_look_at("writes it", write)])
        receipt = self._list(node, GETS, until=until)[0]
        if not self._can_search(node, until):
            return self._explain_restart(node, until)
        text = f"{node} got it from {receipt.other} at {_time_of(receipt)}, and did not write it"
        if stop := next(iter(self._list(node, STOPS, after=receipt.at.order, until=until)), None):
            text += f" before {stop.other} at {_time_of(stop)}"
        return Verdict("unwritten", text, [_look_at("gets it", receipt)])

    def _explain_unserved(self, node: str, files: Files, until: float) -> Verdict:
        copy = _find_latest_copy(self._list_writes(node, until))
        looks = [_look_at("writes it", copy)]
        restart = self._find_silent_restart(node, until)
        # A copy that is made after the start, such as a received snapshot, replaces what that has loaded.
        if restart and copy.at.turn <= restart.at.turn:
            text = self._describe_restart(restart, until)
            return Verdict("restart", text, [self._look_at_restart(restart), *looks])
        if restart:
            looks.append(self._look_at_restart(restart))
        if self._answer is not None and self._answer.at.node == node:
            looks.insert(len(looks) if self._is_lasting else 0, _look_at("answers", self._answer))
        text = f"{node} had it in {files.written[0]}, and went on without it"
        return Verdict("unserved", text, looks)

    def _explain_restart(self, node: str, until: float) -> Verdict | None:
        """Without a view into the files, it is still known that a server has not served it since a start."""
        restart = self._find_silent_restart(node, until)
        if restart is None or not self._list(node, SERVES, ACKNOWLEDGES, until=restart.at.order):
            return None
        text = (
            f"{node} had it before its restart at {_time_of(restart)}, and has not served it since"
        )
        looks = self._look_at_receipt(node)
        # If no file was ever seen to have it, the start may have had nothing to load.
        looks.insert(0 if self._list_writes(node, until) else 1, self._look_at_restart(restart))
        return Verdict(UNSEEN, text, looks)

    def _find_silent_restart(self, node: str, until: float) -> Sighting | None:
        """Return the first restart since a server has first written the value, and has last served it."""
        first = self._list_writes(node, until) or self._list(node, GETS)
        known = *first[:1], *self._list(node, SERVES)
        after = max((one.at.order for one in known), default=-1)
        return next(iter(self._list(node, STARTS, after=after, until=until)), None)

    def _describe_restart(self, restart: Sighting, until: float) -> str:
        node = restart.at.node
        reads = self._list(node, READS, after=restart.at.order, until=until)
        written = self._find_files(node, restart.at.order).written
        source = (
            f"read it from {reads[0].other} after" if reads else f"had it in {_join(written)} at"
        )
        return f"{node} {source} its restart at {_time_of(restart)}, and did not serve it"

    def _look_at_restart(self, restart: Sighting) -> Look:
        node = restart.at.node
        following = self._list(node, READS, STOPS, after=restart.at.order)[:1]
        if following and following[0].kind == READS:
            return _look_at("reads it", following[0])
        return _look_at("restarts", restart)


def _find_latest_copy(writes: Sequence[Sighting]) -> Sighting:
    """Return the write that has made the latest copy, whatever has been renamed or synced since."""
    counts = [0, *(len(one.files.written) for one in writes)]
    return [
        one for one, before in zip(writes, counts, strict=False) if len(one.files.written) > before
    ][-1]


def _join(names: Sequence[str]) -> str:
    return " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:]))) or "a file"
