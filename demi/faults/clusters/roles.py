"""Say which server of a cluster leads, without knowing its protocol.

The search, the minimizer, the recheck and the reports all ask `RoleTracker`. If the target observes a
field `role`, that alone counts. Otherwise it uses this evidence, the strongest first:

1. One server accepts the clients' writes, and the others refuse them.
2. The messages that a write sets off pass through one server, whichever server the client has called.
3. A server logs that it has become the leader, in a kind of line that the above have not contradicted.
4. Without clients, nearly all messages of a healthy cluster come from one server or go to it.

The first two depend on neither the names of messages nor the wording of logs, which change between releases.
They also tell the leader of the clients' data from that of a cluster's metadata.

Clients that find their own way, as those of Kafka do, show a second role: *the server that clients use*. It
answers the writes of all, whichever server each was given. Faults aim at it before the elected leader.
"""

from __future__ import annotations

import re
from collections import Counter, deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain, islice
from operator import attrgetter
from typing import NamedTuple

from demi.core.clusters.client_lines import BEGINS, MALFORMED, OK
from demi.core.clusters.effects import UNSTATED_EFFECTS, Effects
from demi.core.clusters.operations import CallEvent, parse_event
from demi.core.events import External
from demi.core.invariant import Fault
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.log_lines import kind_of_line, without_prefix
from demi.faults.in_force import faults_after, kind_in_force
from demi.faults.recognize import is_disturbance, kind_of, stops_node

TRAFFIC_MESSAGES = 60
"""So many of the latest messages between servers describe their roles."""
WRITE_MESSAGES = 24
"""Of a write that has waited for an election, only so many of the last messages are its own."""
HUB_SHARE = 0.8
"""A hub takes part in this share of some messages. Each of three equal servers has two thirds."""
AGREEING_WRITES = 3
"""So many writes in a row must have one hub before a cluster is taken to have a leader."""
REFUSALS = 2
"""A server that fails so many writes after another has accepted one is not merely starting."""

ACCEPTS_WRITES = "accepts the writes, which the others refuse"
RELAYS_WRITES = "passes every write on to the others"
IS_USED = "answers the writes of all clients"
SHOWS_ROLE = "shows that role"
IS_HUB = "takes part in nearly all messages"

_CLAIM = re.compile(
    r"\b(?:bec[ao]me|becoming|entering|elected|am|is new|now|promoted to|switching to|transition to)"
    r"(?: (?!(?:from|with|to|of|by|on|at|for|behind)\b)\w+){0,3}"
    r" (?:leader|primary|master)\b(?![:=]| (?:is |at )?[^\W\d]*\d)"
    r"|\bnew(?: \w+)? leader for\b|\bleadership acquired\b|\bLEADING\b"
    # "leader elected: 10.0.0.2" and "new leader elected" are what followers log.
    r"|(?<!new )\bleader elected\b(?!:? (?:is )?[^\W\d]*-?\d|.*\bleader\w*[:=])",
    re.I,
)
_SUBJECT = re.compile(r"(\w*\d\w*)\W? (?:is|was|has|became)\b")
"""The id of the server about which a line speaks."""
_LEADING_ROLE = re.compile(r"leader|leading|primary|master", re.I)
_OTHER_ROLE = re.compile(r"no[nt]?[ _-]?(?:lead|primary|master)|(?:ex|former)[ _-]|follow", re.I)
_DENIAL = re.compile(r"\b(?:not?|cannot|failed|follow\w*|lost|if|waiting|trying|looking)\b", re.I)


def is_leading_role(role: object) -> bool:
    """Return whether the observed `role` of a server says that it leads."""
    return bool(_LEADING_ROLE.search(str(role))) and not _OTHER_ROLE.match(str(role))


def _is_claim(line: str) -> bool:
    """Return whether a log line speaks of becoming the leader."""
    lower = line.lower()
    # Few lines have one of these words, and looking for them is much faster than the pattern.
    has_word = "lead" in lower or "primary" in lower or "master" in lower
    return has_word and _CLAIM.search(line) is not None


class Message(NamedTuple):
    """A message between two nodes, with its label or with the kind of that."""

    sender: str
    receiver: str
    label: str


Traffic = Counter[Message]
"""The number of messages of each kind on each link."""


class Leader(NamedTuple):
    """The server that leads, and how that is known, in words that follow its name."""

    node: str
    evidence: str

    @property
    def is_claimed(self) -> bool:
        """Whether the server has logged it."""
        return self.evidence.startswith("logs ")


class Roles(NamedTuple):
    """The parts that the servers played at some moment. `leader` is empty if none was known."""

    leader: str
    traffic: Traffic
    second_leader: str = ""
    """The elected leader, if `leader` is another server, which the clients use."""

    def rank(self) -> list[str]:
        """Return the servers that have taken part: the leaders first, and then the busiest."""
        busiest = [node for node, _ in _count_by_node(self.traffic.elements()).most_common()]
        return [*filter(None, dict.fromkeys([self.leader, self.second_leader, *busiest]))]


class _Write(NamedTuple):
    """An acknowledged write, with the server that was called and the hub of its messages, if any."""

    server: str
    hub: str
    seconds: float


class ShownRoles:
    """The servers whose observed `role` says that they lead, in the order in which they began to."""

    def __init__(self) -> None:
        self.leaders: dict[str, None] = {}
        self.is_known = False

    def note_fields(self, node: str, fields: Mapping[str, object]) -> None:
        if "role" not in fields:
            return
        if is_leading_role(fields["role"]):
            self.leaders[node] = None
            self.is_known = True
        else:
            self.note_stop(node)

    def note_stop(self, node: str) -> None:
        self.leaders.pop(node, None)


class RoleTracker:
    """Follows a run, and knows who leads. It must be given every message, output and fault.

    Attributes:
        elected: The server that was last seen to lead, unless it has gone down since. A paused or isolated
            one stays here until another shows itself.
        used: In the same way the server that clients use, or "".
        message_count: How many messages the servers have exchanged.
        success_count: How many of the clients' operations have succeeded.
        claim_count: How often a server has logged that it leads, in a kind of line that is believed.
    """

    def __init__(self, servers: Collection[str], effects: Effects = UNSTATED_EFFECTS) -> None:
        self._servers = frozenset(servers)
        self._effects = effects
        self.elected: Leader | None = None
        self.shown = ShownRoles()
        self._speakers: dict[tuple[str, str], str] = {}
        """Who has first logged each kind of claim about each subject."""
        self.used = self._last_responder = ""
        self._responses = deque[tuple[str, str]](maxlen=AGREEING_WRITES)
        """For the latest acknowledged writes, the client's own server and the one that has responded."""
        self.message_count = self.success_count = self.claim_count = 0
        self._messages = deque[Message](maxlen=TRAFFIC_MESSAGES)
        self._faults: tuple[Fault, ...] = ()
        self._has_had_fault = self._has_relay = self._has_one_writer = False
        self._has_clients = False
        self._healthy_messages = 0
        self._hub = ""
        self._begun: dict[str, int] = {}
        """For each client, the number of messages before its write in progress."""
        self._writes = deque[_Write](maxlen=AGREEING_WRITES)
        self._hubs = Counter[str]()
        """How many acknowledged writes have had each hub, or none."""
        self._writers: set[str] = set()
        self._refusals = Counter[str]()
        self._claimants: dict[str, str] = {}
        """Who has last logged each kind of claim, in the order in which the kinds have appeared."""
        self._contradicted: set[str] = set()

    @property
    def leader(self) -> Leader | None:
        """The server that faults aim at first: the one that clients use, or else the elected one."""
        if self.shown.is_known:
            return Leader(self.leader_name, SHOWS_ROLE) if self.shown.leaders else None
        return Leader(self.used, IS_USED) if self.used else self.elected

    @property
    def leader_name(self) -> str:
        if self.shown.is_known:
            return next(reversed(self.shown.leaders), "")
        return self.used or self._elected_name

    @property
    def presumed_leader(self) -> str:
        """The leader or, while none is known, the only server that took writes before the first fault."""
        return self.leader_name or (min(self._writers) if len(self._writers) == 1 else "")

    @property
    def _elected_name(self) -> str:
        return self.elected.node if self.elected else ""

    def roles(self) -> Roles:
        kinds = (
            Message(one.sender, one.receiver, kind_of_line(one.label)) for one in self._messages
        )
        second = (
            self._elected_name
            if self._elected_name != self.leader_name and not self.shown.is_known
            else ""
        )
        return Roles(self.leader_name, Counter(kinds), second)

    def note_external(self, external: External, now: float) -> None:
        if not is_disturbance(external):
            return
        self._faults = faults_after(self._faults, external, now)
        self._has_had_fault = True
        self._healthy_messages = 0
        if (kind := kind_of(external)) is not None and kind.needs_restart:
            self.shown.note_stop(external.nodes[0])
        if stops_node(external) and self._elected_name in external.nodes:
            self.elected = None
            self._writes.clear()
        if stops_node(external) and self.used in external.nodes:
            self.used = ""
            self._responses.clear()

    def note_message(self, message: Message, now: float) -> None:
        sender, receiver, _ = message
        if receiver == WORKLOAD_CLIENT:
            self._last_responder = sender
        if sender == receiver or sender not in self._servers or receiver not in self._servers:
            return
        self._messages.append(message)
        self.message_count += 1
        if self._has_clients or self._claimants or not self._is_healthy(now):
            return
        self._healthy_messages += 1
        if self._healthy_messages % TRAFFIC_MESSAGES == 0:
            previous = self._hub
            self._hub = _find_hub(self._messages)
            # A server that starts or catches up is a hub for a moment.
            self.elected = Leader(previous, IS_HUB) if previous and previous == self._hub else None

    def note_output(self, node: str, lines: Sequence[str], now: float) -> None:
        for line in lines:
            if node == WORKLOAD_CLIENT and (call := parse_event(line)):
                self._note_call(call, now)
            elif node in self._servers and len(self._servers) > 1 and _is_claim(line):
                self._note_claim(node, without_prefix(line))

    def _is_healthy(self, now: float) -> bool:
        return all(fault.until <= now for fault in self._faults)

    def _is_down(self, node: str) -> bool:
        """Return whether a fault has stopped a server.

        Responses that it sent before can still arrive, and must not make it the leader.
        """
        return any(
            node in fault.nodes and kind_in_force(fault).stops_node for fault in self._faults
        )

    def _note_call(self, call: CallEvent, now: float) -> None:
        server = call.server
        status = call.status
        if server not in self._servers or not call.is_of_workload or status == MALFORMED:
            return
        self._has_clients = True
        if self.elected is not None and self.elected.evidence == IS_HUB:
            self.elected = None
        if status == OK:
            self.success_count += 1
        # The writes of a burst share their messages, and often fail by conflicts.
        if not self._effects.is_write(call.name) or call.mark[1:]:
            return
        if status == BEGINS:
            self._begun[call.client] = self.message_count
            return
        count = self.message_count - self._begun.pop(call.client, self.message_count)
        if status == OK and self._last_responder in self._servers:
            self._note_response(server, self._last_responder)
        if not self._has_had_fault:
            self._learn_who_writes(server, status == OK)
        if status == OK and self._has_one_writer:
            self._confirm(Leader(server, ACCEPTS_WRITES), now)
        elif status == OK and count:
            own = [*islice(reversed(self._messages), min(count, WRITE_MESSAGES))]
            self._note_write(_Write(server, _find_hub(own), now))
        elif status == OK:
            self._hubs[""] += 1

    def _note_response(self, own_server: str, responder: str) -> None:
        if self._is_down(responder):
            return
        self._responses.append((own_server, responder))
        given, responders = map(set, zip(*self._responses, strict=True))
        if len(self._responses) == AGREEING_WRITES and len(responders) == 1 < len(given):
            self.used = responder
        elif len(given) == AGREEING_WRITES and all(own == one for own, one in self._responses):
            self.used = ""  # Each client has gone back to its own server.

    def _learn_who_writes(self, server: str, has_succeeded: bool) -> None:
        if has_succeeded:
            self._writers.add(server)
        elif self._writers and server not in self._writers:
            self._refusals[server] += 1
        has_followers = any(count >= REFUSALS for count in self._refusals.values())
        self._has_one_writer = has_followers and len(self._writers) == 1
        if self._has_one_writer:
            self.elected = self.elected or Leader(min(self._writers), ACCEPTS_WRITES)
        elif self.elected is not None and self.elected.evidence == ACCEPTS_WRITES:
            self.elected = None

    def _note_write(self, write: _Write) -> None:
        self._hubs[write.hub] += 1
        if self._has_relay and not write.hub:  # Two servers that are left alone have no hub.
            return
        self._writes.append(write)
        needed = 2 if self._has_relay else AGREEING_WRITES
        latest = [*self._writes][-needed:]
        if not write.hub or [one.hub for one in latest] != [write.hub] * needed:
            return
        # Without a leader, the server that a client calls is the hub of that client's writes.
        if all(one.server == write.hub for one in latest):
            return
        # During a fault, a leader's own word counts for more than the way that the writes take.
        if self._is_leader_by_claim() and not self._is_healthy(write.seconds):
            return
        # Concurrent writes share their messages, and a cut makes a hub of the server between its ends.
        is_telling = latest[0].seconds < write.seconds and self._is_healthy(write.seconds)
        # Among many writes of equal servers, a few in a row have one hub by chance.
        is_usual = 2 * self._hubs[write.hub] >= self._hubs.total()
        if self._has_relay or (is_telling and is_usual):
            self._has_relay = True
            self._confirm(Leader(write.hub, RELAYS_WRITES), write.seconds)

    def _is_leader_by_claim(self) -> bool:
        return self.elected is not None and self.elected.is_claimed

    def _confirm(self, leader: Leader, now: float) -> None:
        """Adopt a leader that the writes have shown, and distrust the claims of other servers."""
        if leader.node != self._elected_name and not self._is_down(leader.node):
            self.elected = leader
        if self._is_healthy(now):
            claims = self._claimants.items()
            self._contradicted.update(kind for kind, node in claims if node != leader.node)

    def _is_about_another(self, node: str, kind: str, text: str) -> bool:
        """Return whether a line such as `node 1 is now the leader` is not about the server that logs it."""
        if (subject := _SUBJECT.search(text)) is None:
            return False
        if numbered := [one for one in self._servers if re.sub(r"\D", "", one) == subject[1]]:
            return node not in numbered
        if self._speakers.setdefault((kind, subject[1]), node) == node:
            return False
        # Two servers say so of the same one, so the first may not have spoken of itself either.
        self._contradicted.add(kind)
        if self._is_leader_by_claim() and self._claimants.get(kind) == self._elected_name:
            self.elected = None
        return True

    def _note_claim(self, node: str, text: str) -> None:
        names_another = not (self._servers - {node}).isdisjoint(re.findall(r"[\w-]+", text))
        if names_another or _DENIAL.search(text) or self._is_down(node):
            return
        kind = kind_of_line(text.replace(node, ""))
        if self._is_about_another(node, kind, text):
            return
        self._claimants[kind] = node
        # A cluster elects the leader of its metadata before that of the clients' data.
        trusted = [one for one in self._claimants if one not in self._contradicted]
        if trusted[-1:] == [kind]:
            self.claim_count += 1
        if trusted[-1:] == [kind] and node != self._elected_name:
            self.elected = Leader(node, f'logs "{text.strip()}"')
            self._writes.clear()


def _count_by_node(messages: Iterable[Message]) -> Counter[str]:
    return Counter(chain.from_iterable(map(attrgetter("sender", "receiver"), messages)))


def _find_hub(messages: Collection[Message]) -> str:
    """Return the one server through which nearly all of some messages pass, or ""."""
    (first, most), (_, second) = _count_by_node(messages).most_common(2)
    return first if most > second and most >= HUB_SHARE * len(messages) else ""
