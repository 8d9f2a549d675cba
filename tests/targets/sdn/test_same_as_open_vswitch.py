"""Seeded sequences of messages and packets get the same answers from Open vSwitch and the simulated switch.

os-ken encodes and decodes all messages. The differences that remain on purpose are `IGNORED`, and those
that docs/targets/openflow.md lists, which the sequences avoid.
"""

from __future__ import annotations

import json
import random
from collections import Counter
from contextlib import closing
from importlib import import_module
from types import SimpleNamespace

import pytest

from demi.targets.sdn import packets
from demi.targets.sdn.network.switch import TABLE_SIZE, Switch, ToChannel, ToWire
from demi.targets.sdn.openflow.v1_0 import Translator
from demi.targets.sdn.openflow.wire import split
from tests.targets.sdn.open_vswitch import Bridge, OpenVSwitch

ofproto_parser = pytest.importorskip("os_ken.ofproto.ofproto_parser", reason="os-ken is an extra")
pytestmark = [pytest.mark.slow, pytest.mark.needs("openvswitch")]
PORTS, STEPS = 3, 250
IGNORED = {
    *("duration_sec", "duration_nsec", "hw_addr", "capabilities"),
    *("curr", "advertised", "supported", "peer", "curr_speed", "max_speed"),
    *("len", "length"),  # They follow from the rest, or from how it is encoded.
    # The dummy datapath does not count these.
    *("rx_dropped", "tx_dropped", "rx_errors", "tx_errors", "collisions"),
    *("rx_frame_err", "rx_over_err", "rx_crc_err"),
}


class Simulated:
    """The simulated switch, with the interface of `Bridge`."""

    def __init__(self, dpid, version):
        self._switch = Switch(dpid, dict.fromkeys(range(1, PORTS + 1), True))
        self._translator = Translator(TABLE_SIZE, has_buffers=False) if version == 1 else None
        self.send(bytes([version, 0, 0, 8, 0, 0, 0, 0]))

    def send(self, data):
        translated = self._translator.to_switch(data)[0] if self._translator else [data]
        return self._sort([e for one in translated for e in self._switch.message(one, 0, 0.0)])

    def receive(self, port, frame):
        return self._sort(self._switch.packet(port, packets.parse(frame), 0.0))

    def _sort(self, effects):
        translate = self._translator.to_controller if self._translator else bytes
        told = [one for one in effects if isinstance(one, ToChannel)]
        said = b"".join(
            translate(one.data)
            for one in told
            if one.who >= 0 or not self._switch.withholds(0, one.data)
        )
        frames = [(one.port, one.packet.data) for one in effects if isinstance(one, ToWire)]
        return split(said)[0], frames


class Controller:
    """Draws the messages and packets of a sequence."""

    def __init__(self, version, seed):
        name = f"os_ken.ofproto.ofproto_v1_{version - 1}"
        self.of, self.make = import_module(name), import_module(f"{name}_parser")
        self.path = SimpleNamespace(ofproto=self.of, ofproto_parser=self.make, id=1)
        self.is_old, self.random = version == 1, random.Random(seed)

    def encode(self, message):
        message.xid = 7
        message.serialize()
        return bytes(message.buf)

    def decode(self, data):
        return ofproto_parser.msg(self.path, *ofproto_parser.header(data), data)

    def summarize(self, answer):
        """Return what two switches must agree on. Entries, ports and frames come in no fixed order."""

        def plain(value):
            if isinstance(value, dict) and value.get("port_no") == self.of.OFPP_LOCAL:
                # The dummy datapath sends on this port although it is down.
                value = {key: one for key, one in value.items() if not key.startswith("tx_")}
            if isinstance(value, dict):
                return {key: plain(one) for key, one in value.items() if key not in IGNORED}
            if isinstance(value, list):
                return sorted(map(plain, value), key=str)
            return value

        said, frames = answer
        decoded = []
        for message in map(self.decode, said):
            fields = plain(message.to_jsondict())
            (name,) = fields
            if name == "OFPErrorMsg":  # Open vSwitch quotes more of the request.
                fields = {name: [message.type, message.code]}
            decoded.append(json.dumps(fields, sort_keys=True))
        return sorted(decoded), sorted((port, frame.hex()) for port, frame in frames)

    def frame(self):
        ends = [(n, 0x0A000000 + n) for n in self.random.sample([1, 2, 3], 2)]
        frame = self.random.choice(
            [
                packets.arp_frame(packets.ARP_REQUEST, *ends),
                packets.ping_frame(*ends, packets.ECHO_REQUEST),
                packets.tcp_frame(*ends, (40000, 80), packets.SYN),
                packets.udp_frame(*ends, 7, b"demi", self.random.choice([0, 5])),
            ]
        )
        return frame.ljust(60, b"\0")

    def match(self):
        """Return a match and its priority. Which of two entries with one priority wins is not defined."""
        mac = "00:00:00:00:00:02"
        if self.is_old:
            choices = [{}, {"in_port": 1}, {"dl_dst": mac}, {"in_port": 2, "dl_dst": mac}]
            choices += [{"dl_type": 0x800}, {"dl_type": 0x800, "nw_proto": 6, "tp_dst": 80}]
            choices += [{"dl_type": 0x800, "nw_dst": 0x0A000002, "nw_dst_mask": 31}, {"dl_vlan": 5}]
            choices += [{"dl_type": 0x806, "nw_proto": 1}]
        else:
            choices = [{}, {"in_port": 1}, {"eth_dst": mac}, {"in_port": 2, "eth_dst": mac}]
            choices += [{"eth_type": 0x800}, {"eth_type": 0x800, "ip_proto": 6, "tcp_dst": 80}]
            choices += [{"eth_type": 0x800, "ipv4_dst": ("10.0.0.2", "255.255.255.254")}]
            choices += [{"vlan_vid": 0x1005}, {"eth_type": 0x806, "arp_op": 1}]
        index = self.random.randrange(len(choices))
        return self.make.OFPMatch(**choices[index]), index

    def actions(self, rewrites=True, is_tcp=False):
        of, make, draw = self.of, self.make, self.random
        mac = "00:00:00:00:00:09"
        if self.is_old:
            changes = [make.OFPActionSetDlDst(mac), make.OFPActionSetNwDst("10.0.0.9")]
            changes += [make.OFPActionSetTpDst(81) if is_tcp else make.OFPActionSetNwTos(32)]
            changes += [make.OFPActionVlanVid(6), make.OFPActionStripVlan()]
        else:
            fields = {"eth_dst": mac, "ipv4_dst": "10.0.0.9", "ip_dscp": 8, "tcp_dst": 81}
            changes = [make.OFPActionSetField(**{name: value}) for name, value in fields.items()]
            changes += [make.OFPActionPopVlan(), make.OFPActionGroup(1)]
        ports = [*[1, 2, 3] * 3, 9, 0, of.OFPP_FLOOD, of.OFPP_ALL, of.OFPP_IN_PORT, of.OFPP_LOCAL]
        outputs = [make.OFPActionOutput(port, 0) for port in ports]
        outputs += [make.OFPActionOutput(of.OFPP_CONTROLLER, 128)] * 2
        changed = draw.sample(changes, draw.randrange(2)) if rewrites else []
        return changed + draw.sample(outputs, draw.randrange(3))

    def flow_mod(self):
        of, make, draw = self.of, self.make, self.random
        match, priority = self.match()
        given = {"match": match, "priority": priority, "cookie": draw.randrange(4)}
        given["command"] = draw.choice([0, 0, 0, 0, 0, 1, 2, 3, 4])
        given["flags"] = draw.choice([0, of.OFPFF_SEND_FLOW_REM])
        given["buffer_id"] = of.OFP_NO_BUFFER if draw.random() < 0.95 else 5
        anywhere = of.OFPP_NONE if self.is_old else of.OFPP_ANY
        given["out_port"] = draw.choice([anywhere, anywhere, 2])
        if self.is_old:
            return make.OFPFlowMod(
                self.path, actions=self.actions(is_tcp=match.nw_proto == packets.TCP), **given
            )
        if draw.random() < 0.05:
            given["match"] = draw.choice(
                [make.OFPMatch(ipv4_dst="10.0.0.1"), make.OFPMatch(tcp_dst=1)]
            )
        todo = [
            make.OFPInstructionActions(of.OFPIT_APPLY_ACTIONS, actions)
            for actions in [self.actions()]
            if actions
        ]
        if draw.random() < 0.3:
            todo += [make.OFPInstructionWriteMetadata(3, 15), make.OFPInstructionGotoTable(100)]
        given["flags"] |= draw.choice([0, 0, of.OFPFF_RESET_COUNTS])
        table = draw.choice([0, 0, 100])
        return make.OFPFlowMod(
            self.path, table_id=table, out_group=of.OFPG_ANY, instructions=todo, **given
        )

    def packet_out(self):
        of, draw = self.of, self.random
        buffer = of.OFP_NO_BUFFER if draw.random() < 0.9 else 5
        data = self.frame() if buffer == of.OFP_NO_BUFFER else None
        port = draw.choice([1, 2, of.OFPP_CONTROLLER])
        return self.make.OFPPacketOut(self.path, buffer, port, self.actions(self.is_old), data)

    def group_mod(self):
        buckets = [self.make.OFPBucket(actions=[self.make.OFPActionOutput(3, 0)])]
        command = self.random.choice([0, 0, 1, 2])
        return self.make.OFPGroupMod(self.path, command, 0, 1, buckets if command < 2 else [])

    def question(self):
        of, make, path, draw = self.of, self.make, self.path, self.random
        match = self.match()[0]
        if self.is_old:
            selection = 0, match, 0xFF, draw.choice([of.OFPP_NONE, 2])
            ports = make.OFPPortStatsRequest(path, 0, of.OFPP_NONE)
        else:
            selection = (
                0,
                draw.choice([0, of.OFPTT_ALL]),
                draw.choice([of.OFPP_ANY, 2]),
                of.OFPG_ANY,
                1,
                draw.randrange(2),
                match,
            )
            ports = make.OFPPortStatsRequest(path, 0, of.OFPP_ANY)
        questions = [make.OFPFlowStatsRequest(path, *selection), ports]
        questions += [
            make.OFPAggregateStatsRequest(path, *selection),
            make.OFPFeaturesRequest(path),
        ]
        questions += [make.OFPGetConfigRequest(path), make.OFPSetConfig(path, 0, 256)]
        return draw.choice([*questions, make.OFPBarrierRequest(path), self.ports_request()])

    def ports_request(self):
        kind = self.make.OFPFeaturesRequest if self.is_old else self.make.OFPPortDescStatsRequest
        return kind(self.path)

    def address_of(self, switch, number):
        (reply,), _ = switch.send(self.encode(self.ports_request()))
        reply = self.decode(reply)
        ports = reply.ports.values() if self.is_old else reply.body
        return next(port.hw_addr for port in ports if port.port_no == number)


@pytest.fixture(scope="module")
def daemons(tmp_path_factory):
    with closing(OpenVSwitch(tmp_path_factory.mktemp("ovs"), 1)) as made:
        yield made


@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize("version", [1, 4], ids=["1.0", "1.3"])
def test_a_sequence_gets_the_same_answers(daemons, version, seed):
    dpid, controller, seen = 10 * seed + version, Controller(version, seed), Counter()
    draw, of = controller.random, controller.of
    with closing(Bridge(daemons, dpid, PORTS, version)) as real:
        switches = real, Simulated(dpid, version)
        for step in range(STEPS):
            kind = draw.random()
            if kind < 0.35:
                sent = draw.randrange(1, PORTS + 1), controller.frame()
                answers = [switch.receive(*sent) for switch in switches]
            elif kind < 0.38:
                mask = draw.choice(
                    [of.OFPPC_NO_FWD, of.OFPPC_NO_FLOOD if version == 1 else of.OFPPC_NO_PACKET_IN]
                )
                sent = mask * draw.randrange(2), mask
                mods = [
                    controller.make.OFPPortMod(
                        controller.path, 3, controller.address_of(one, 3), *sent, 0
                    )
                    for one in switches
                ]
                answers = [
                    one.send(controller.encode(mod))
                    for one, mod in zip(switches, mods, strict=True)
                ]
            else:
                makers = (
                    [controller.flow_mod] * 5
                    + [controller.question] * 4
                    + [controller.packet_out] * 3
                )
                sent = draw.choice(makers + [controller.group_mod] * (version > 1))()
                data = controller.encode(sent)
                answers = [switch.send(data) for switch in switches]
            answers[0][0].extend(real.wait_for(len(answers[1][0]) - len(answers[0][0])))
            theirs, ours = map(controller.summarize, answers)
            assert ours == theirs, (step, str(sent))
            seen.update(message[1] for message in answers[0][0])
            seen["frames"] += len(theirs[1])
    assert seen["frames"] > 20 and seen[of.OFPT_PACKET_IN] and seen[of.OFPT_ERROR]


@pytest.mark.parametrize("version", [1, 4], ids=["1.0", "1.3"])
def test_long_statistics_come_in_parts_and_a_shut_port_is_reported(daemons, version):
    controller = Controller(version, 0)
    of, make, path = controller.of, controller.make, controller.path
    entries = [
        make.OFPFlowMod(path, match=make.OFPMatch(), cookie=0, command=0, priority=n)
        for n in range(1500)
    ]
    selection = (0, make.OFPMatch(), 0xFF, of.OFPP_NONE) if version == 1 else ()
    with closing(Bridge(daemons, version, PORTS, version)) as real:
        simulated = Simulated(version, version)
        real.send(b"".join(map(controller.encode, entries)))
        for entry in entries:
            simulated.send(controller.encode(entry))
        for switch in (real, simulated):
            request = make.OFPFlowStatsRequest(path, *selection)
            parts = [*map(controller.decode, switch.send(controller.encode(request))[0])]
            assert [part.flags for part in parts] == [1] * (len(parts) - 1) + [0]
            assert len(parts) > 1 and sum(len(part.body) for part in parts) == len(entries)
            shut = make.OFPPortMod(path, 2, controller.address_of(switch, 2), 1, 1, 0)
            port = controller.decode(switch.send(controller.encode(shut))[0][-1]).desc
            assert (port.port_no, port.config, port.state & of.OFPPS_LINK_DOWN) == (2, 1, 1)


def list_slips(controller):
    """Return sequences of messages with the slips of real controllers, and their correct twins."""
    of, make, path = controller.of, controller.make, controller.path
    out = make.OFPActionOutput

    def flow(*lists, **match):
        steps = [make.OFPInstructionActions(of.OFPIT_APPLY_ACTIONS, actions) for actions in lists]
        return make.OFPFlowMod(path, match=make.OFPMatch(**match), instructions=steps)

    def group(kind, *options):
        buckets = [
            make.OFPBucket(actions=[out(port)], **one) for port, one in enumerate(options, 2)
        ]
        return [make.OFPGroupMod(path, 0, kind, 1, buckets), flow([make.OFPActionGroup(1)])]

    def tag(vid):
        return [
            flow(
                [make.OFPActionPushVlan(), make.OFPActionSetField(vlan_vid=vid), out(2)], vlan_vid=0
            )
        ]

    def listen(mask):
        return [make.OFPSetAsync(path, [mask, 0], [7, 7], [0, 0]), flow([out(of.OFPP_CONTROLLER)])]

    return [
        *(tag(20), tag(0x1014)),
        *([flow([out(2)], [out(3)])], [flow([out(2), out(3)])]),
        *(group(of.OFPGT_ALL, {"weight": 50}), group(of.OFPGT_ALL, {}, {})),
        *(group(of.OFPGT_FF, {"watch_port": 2, "weight": 1}), group(of.OFPGT_FF, {})),
        group(of.OFPGT_FF, {"watch_port": 2}),
        *(group(of.OFPGT_INDIRECT, {}, {}), group(of.OFPGT_INDIRECT, {})),
        *(group(of.OFPGT_SELECT, {}), group(of.OFPGT_SELECT, {}, {"weight": 1})),
        *(listen(0), listen(7)),
    ]


def test_the_slips_of_controllers_get_the_same_answers(daemons):
    controller = Controller(4, 0)
    frame = packets.udp_frame((1, 0x0A000001), (2, 0x0A000002), 7, b"demi", 0)

    def play(switch, messages):
        answers = [*map(switch.send, messages), switch.receive(1, frame)]
        # Of an error, its type and code count. Of a packet-in, its buffer.
        return [([(one[1], one[8:12]) for one in said], sorted(frames)) for said, frames in answers]

    for dpid, slip in enumerate(list_slips(controller), 900):
        messages = [*map(controller.encode, slip)]
        with closing(Bridge(daemons, dpid, PORTS, 4)) as real:
            assert play(Simulated(dpid, 4), messages) == play(real, messages), slip
