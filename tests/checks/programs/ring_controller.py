"""What the controllers of this folder do on `ring:3`. The test writes a plan and habits into `chosen.py`.

Port 1 of each switch has its host, and the ports 2 and 3 lead to the other switches, the lower one first.
"""

import itertools
import threading
import time

from chosen import NAME

PLAN, *HABITS = NAME.split(", ")
PORTS = {
    "ring": {1: [1, 2, 3], 2: [1, 2, 3], 3: [1, 2, 3]},
    "tree": {1: [1, 2], 2: [1, 2, 3], 3: [1, 3]},
    "shortcut": {1: [1, 2, 3], 2: [1, 2], 3: [1, 2]},
    "two ways": {1: [1], 2: [1], 3: [2, 3]},
    "wall": {1: [1, 2], 2: [1, 2], 3: []},
    "dead port": {1: [9], 2: [1, 2, 3], 3: [1, 3]},
    "unknown switch": {1: [1, 2], 2: [1, 2, 3]},
}[PLAN]
"""The ports through which each switch sends every packet."""
CABLES = {(1, 2): (2, 2), (1, 3): (3, 2), (2, 3): (3, 3)}
LLDP = bytes.fromhex("0180c200000e 020000000001 88cc") + bytes(46)


class Forwarding:
    """A controller, apart from its library. A subclass has `install` and `send_packet`.

    A hub forwards each packet itself. The other controllers install one entry, or a second
    one of a higher priority for an `in_port`.
    """

    def prepare(self):
        self.switches, self.packets = {}, []
        self.links = {**CABLES, **{far: near for near, far in CABLES.items()}}
        if "forgets a link" in HABITS:
            del self.links[1, 2]
        if "probes" in HABITS or "wavers" in HABITS:
            threading.Thread(target=self.work_periodically, daemon=True).start()

    def believes(self):
        return dict.fromkeys(self.switches, 2 if "miscounts" in HABITS else 1)

    def add_switch(self, dpid, switch):
        is_preferred = "prefers the first" in HABITS and not self.switches
        self.switches[dpid] = switch
        if "hub" not in HABITS:
            self.install(switch, PORTS[dpid][::-1] if is_preferred else PORTS[dpid])
        if PLAN == "two ways" and dpid != 3:  # What a host sends goes both ways round the ring.
            self.install(switch, [2, 3], in_port=1)

    def forward(self, dpid, port, frame):
        if "leaks" in HABITS:
            self.packets.append([[byte] for byte in frame])
        self.send_packet(self.switches[dpid], port, PORTS[dpid], frame)

    def work_periodically(self):
        for direction in itertools.cycle([-1, 1]):
            time.sleep(1)
            for dpid, switch in [*self.switches.items()]:
                if "probes" in HABITS:
                    self.send_packet(switch, 1, [2, 3], LLDP)
                else:
                    self.install(switch, PORTS[dpid][::direction])
