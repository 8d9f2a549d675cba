"""Replace asyncio services by models, which answer a request in the step that sends it.

If a model allows only one outcome, it happens at once. If it allows several, each becomes a message,
and delivering one removes the others, so the scheduler chooses the outcome. Only in that case can
other events come between the request and its response. `interpose/service_model.py` defines models.
"""

from __future__ import annotations

import contextvars
import json
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from demi.core.calls import ARRIVED, RESPONSE, SENT, CallTree
from demi.core.errors import DemiError
from demi.core.events import Event
from demi.interpose.asyncio.host import Host
from demi.interpose.framing import http1
from demi.interpose.network.streams import OUTCOME, WirePacket
from demi.interpose.service_model import ModelOutcome, ServiceModel
from demi.machine.lanes import LaneNet
from demi.machine.tcp import DATA, RESET

if TYPE_CHECKING:
    from demi.interpose.asyncio.tcp import ServiceSocket


class Alternative(NamedTuple):
    """One of several outcomes that a service model allows for a request. `end` is the client's socket,
    and `others` has the delivery events of all the outcomes, of which the scheduler picks one.
    """

    end: ServiceSocket
    outcome: ModelOutcome
    others: list[Event]


class Modeled:
    """The services of a run that are replaced by models, by host index.

    Args:
        host: Returns the host at an index, or None if it is down.
        touched: Is called with the index of a model whose state has changed.
    """

    def __init__(
        self,
        models: Mapping[int, ServiceModel],
        net: LaneNet,
        calls: CallTree,
        host: Callable[[int], Host | None],
        touched: Callable[[int], None],
    ) -> None:
        self.models = models
        self._net = net
        self._calls = calls
        self._host = host
        self._touched = touched

    def ask(self, end: ServiceSocket, request: WirePacket) -> None:
        """Let a model answer the request that a client has sent on a connection."""
        net = self._net
        caller = end.out.src
        index = end.out.dst
        service = self._host(index)
        self._involve(index)
        if end.framing.exchange is not None:
            end.framing.exchange.unask()
        if service is None:
            self._deliver_soon(end, WirePacket(RESET, "reset"))
            return
        net.notes.append((SENT, caller, index, request))
        net.notes.append((ARRIVED, caller, index, request))
        call = self._calls.now().find(request.call)
        assert call is not None  # it was noted
        try:
            outcomes = self.models[index].outcomes(service.state, call)
        except DemiError as error:
            end.host.loop.refusals.append(error)  # it ends the run even if the program catches it
            raise
        if len(outcomes) == 1:
            self._deliver_soon(end, self._apply(end, request, outcomes[0]))
            return
        others: list[Event] = []
        lane = net.datagrams(index, caller)
        for possible in outcomes:
            label = f"{possible.status} {request.label}"
            data = _encode(possible)
            args = Alternative(end, possible, others)
            others.append(
                net.push(lane, WirePacket(OUTCOME, label, data, request.call, "", http1.read, args))
            )

    def chosen(self, packet: WirePacket) -> bool:
        """Deliver the outcome that the scheduler has chosen, and drop the alternatives."""
        end, outcome, others = packet.args
        for event in others:
            if event in self._net.flight:
                self._net.drop(event)
        request = replace(packet, label=packet.label.partition(" ")[2])
        response = self._apply(end, request, outcome)
        return bool(end.receive(response))

    def _apply(self, end: ServiceSocket, request: WirePacket, outcome: ModelOutcome) -> WirePacket:
        """Move the model to the outcome's state, and return its response."""
        index = end.out.dst
        caller = end.out.src
        service = self._host(index)
        self._involve(index)
        if service is not None and outcome.state != service.state:
            service.state = outcome.state
            self._touched(index)
        label = f"{outcome.status} {request.label}"
        if service is not None:
            end.host.note(f"{service.name} as its model: {label}")
        response = WirePacket(DATA, label, _encode(outcome), request.call, RESPONSE, http1.read)
        self._net.notes.append((SENT, index, caller, response))
        self._net.notes.append((ARRIVED, index, caller, response))
        return response

    def _involve(self, index: int) -> None:
        """Record that the current step also affects the node with this index."""
        step = self._net.step
        if index not in step.involved:
            step.involved = (*step.involved, index)

    @staticmethod
    def _deliver_soon(end: ServiceSocket, packet: WirePacket) -> None:
        """Deliver a packet later in this step, after the program's current callback."""
        end.host.loop.call_soon(end.receive, packet, context=contextvars.copy_context())


def _encode(outcome: ModelOutcome) -> bytes:
    """Encode an outcome as an HTTP/1.1 response."""
    body = b"" if outcome.body is None else json.dumps(outcome.example).encode()
    return http1.reply(outcome.status, body)
