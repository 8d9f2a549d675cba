"""SCL's switch agent, which numbers the changes of each port and reports ports and tables on request.

A port's numbers must never decrease, so they include how often the agent has restarted. Its messages:

    links {"PORT": [number, has a link]}     when a port changes
    state                                    the same for all ports, with the tables, on request
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from demi.targets.sdn.network.switch import EVERYBODY, Effect, Switch, ToChannel
from demi.targets.sdn.network.tables import content
from demi.targets.sdn.openflow.messages import decode_extension, extension
from demi.targets.sdn.openflow.wire import Malformed, Type

LIFE = 1 << 20  # changes of a port in the life of an agent: more than any run has


class Agent(Switch):
    """A switch with an agent of SCL (Simple Coordination Layer), which numbers its port changes and
    reports them to the controllers' proxies.

    Attributes:
        lives: How often each switch's agent has restarted.
        flaw: The bug to enable: `agent-restart` (numbers start over) or `empty-table` (not reported).
    """

    def __init__(
        self,
        dpid: int,
        ports: Mapping[int, bool],
        table_size: int,
        lives: dict[int, int],
        flaw: str = "",
    ) -> None:
        """Create the switch, and count this start in `lives`, which is shared so that it survives the
        switch's crashes.
        """
        super().__init__(dpid, ports, table_size)
        self._lives = lives
        self._flaw = flaw
        self._numbers: dict[int, int] = dict.fromkeys(ports, 1)
        lives[dpid] = lives.get(dpid, -1) + 1

    def restart(self) -> list[Effect]:
        """Restart the agent but not the switch, and report all ports with new sequence numbers."""
        self._lives[self.dpid] += 1
        self._numbers = dict.fromkeys(self._numbers, 0)
        return [ToChannel(EVERYBODY, extension({"links": self._links(self._numbers)}))]

    def port(self, number: int, state: bool | None) -> list[Effect]:
        """Change a port's state, and report it with the port's next sequence number."""
        super().port(number, state)
        self._numbers[number] = self._numbers.get(number, 0) + 1
        return [ToChannel(EVERYBODY, extension({"links": self._links([number])}))]

    def _links(self, ports: Iterable[int]) -> dict[str, object]:
        """Return the sequence number and link state of each of these ports, as JSON."""
        life = 0 if self._flaw == "agent-restart" else self._lives[self.dpid] * LIFE
        up = self.forwarding.ports
        return {
            str(port): [life + self._numbers[port], up.get(port, False)] for port in sorted(ports)
        }

    def message(self, data: bytes, who: int, now: float) -> list[Effect]:
        """Answer a proxy's state query with the ports and tables; handle other messages as a plain switch."""
        if len(data) < 8 or data[1] != Type.EXPERIMENTER:
            return super().message(data, who, now)
        try:
            decode_extension(data)
        except Malformed:
            return super().message(data, who, now)
        has = [entry.hex() for entry in sorted(content(self))]
        links = self._links(self._numbers)
        if not has and self._flaw == "empty-table":
            return [ToChannel(who, extension({"state": links}))]
        return [ToChannel(who, extension({"state": links, "table": has}))]


class Agents:
    """A factory for the switches of one run, each with an SCL agent."""

    def __init__(self, flaw: str = "") -> None:
        """Create the factory. `flaw` names the bug to enable in every `Agent`, or is "" for none."""
        self._flaw = flaw
        self._lives: dict[int, int] = {}

    def __call__(self, dpid: int, ports: Mapping[int, bool], table_size: int) -> Switch:
        """Create a switch with an agent."""
        return Agent(dpid, ports, table_size, self._lives, self._flaw)
