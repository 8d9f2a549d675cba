"""Models in the place of asyncio services: a request is answered in the step that sends it.

A service that nobody looks into needs no messages of its own.  Where only one outcome is
possible it happens at once.  Where there are several, each is a message that may arrive, and the one that
does takes the others away, so whoever chooses among messages chooses the outcome.

What this leaves out: that something else comes between a request to the model and its answer, except where
there are several outcomes.  Not here: what a model is (`interpose/service_model.py`).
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
    """One of several outcomes.  end: who asked.  others: the deliveries of all of them."""

    end: ServiceSocket
    outcome: ModelOutcome
    others: list[Event]


class Modeled:
    """The services of a run that are replaced by models, by the index of their host.

    host(index): the host that is up, or None.  touched(index): told when a model has another state.
    """

    def __init__(
        self, models: Mapping[int, ServiceModel], net: LaneNet, calls: CallTree,
        host: Callable[[int], Host | None], touched: Callable[[int], None],
    ) -> None:  # fmt: skip
        self.models = models
        self._net, self._calls = net, calls
        self._host, self._touched = host, touched

    def ask(self, end: ServiceSocket, request: WirePacket) -> None:
        """A request to a model, from a client's end of a connection."""
        net, caller, index = self._net, end.out.src, end.out.dst
        service = self._host(index)
        self._involve(index)
        if end.framing.exchange is not None:
            end.framing.exchange.unask()
        if service is None:
            self._soon(end, WirePacket(RESET, "reset"))
            return
        net.notes.append((SENT, caller, index, request))
        net.notes.append((ARRIVED, caller, index, request))
        call = self._calls.now().find(request.call)
        assert call is not None  # it was noted
        try:
            outcomes = self.models[index].outcomes(service.state, call)
        except DemiError as error:
            end.host.loop.refusals.append(error)  # also where the program catches it
            raise
        if len(outcomes) == 1:
            self._soon(end, self._happens(end, request, outcomes[0]))
            return
        others: list[Event] = []
        lane = net.datagrams(index, caller)
        for one in outcomes:
            label, data = f"{one.status} {request.label}", _bytes(one)
            args = Alternative(end, one, others)
            others.append(
                net.push(lane, WirePacket(OUTCOME, label, data, request.call, "", http1.read, args))
            )

    def chosen(self, packet: WirePacket) -> bool:
        """One of several outcomes arrives."""
        end, outcome, others = packet.args
        for event in others:
            if event in self._net.flight:
                self._net.drop(event)
        request = replace(packet, label=packet.label.partition(" ")[2])
        answer = self._happens(end, request, outcome)
        return bool(end.receive(answer))

    def _happens(
        self, end: ServiceSocket, request: WirePacket, outcome: ModelOutcome
    ) -> WirePacket:
        """The model goes on to its next state; its answer."""
        index, caller = end.out.dst, end.out.src
        service = self._host(index)
        self._involve(index)
        if service is not None and outcome.state != service.state:
            service.state = outcome.state
            self._touched(index)
        label = f"{outcome.status} {request.label}"
        if service is not None:
            end.host.note(f"{service.name} as its model: {label}")
        answer = WirePacket(DATA, label, _bytes(outcome), request.call, RESPONSE, http1.read)
        self._net.notes.append((SENT, index, caller, answer))
        self._net.notes.append((ARRIVED, index, caller, answer))
        return answer

    def _involve(self, index: int) -> None:
        step = self._net.step
        if index not in step.involved:
            step.involved = (*step.involved, index)

    @staticmethod
    def _soon(end: ServiceSocket, packet: WirePacket) -> None:
        """Behind what the program does now, in the same step."""
        end.host.loop.call_soon(end.receive, packet, context=contextvars.copy_context())


def _bytes(outcome: ModelOutcome) -> bytes:
    """The answer as HTTP/1.1."""
    body = b"" if outcome.body is None else json.dumps(outcome.example).encode()
    return http1.reply(outcome.status, body)
