"""OpenFlow 1.0: the messages against os-ken's codec, and the behaviour against specification 1.0.0."""

from __future__ import annotations

import struct
from types import SimpleNamespace

import pytest

from demi.targets.sdn.network.switch import Switch, ToChannel, ToWire
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.v1_0 import Translator
from demi.targets.sdn.packets import ARP_REQUEST, arp_frame, parse, udp_frame

pytest.importorskip("os_ken", reason="os-ken is an extra")

from os_ken.ofproto import ofproto_parser
from os_ken.ofproto import ofproto_v1_0 as of
from os_ken.ofproto import ofproto_v1_0_parser as make

PATH = SimpleNamespace(ofproto=of, ofproto_parser=make, id=1)
A, B = (1, 0x0A000001), (2, 0x0A000002)
DATAGRAM = udp_frame(A, B, 7, b"demi")


class Connection:
    """A switch with three ports, as a controller that speaks 1.0 sees it."""

    def __init__(self, table_size=100):
        self.switch = Switch(5, dict.fromkeys((1, 2, 3), True), table_size)
        self.translator = Translator(table_size)
        self.frames = {}
        self.send(make.OFPHello(PATH))

    def take(self, effects):
        self.frames = {one.port: one.packet for one in effects if isinstance(one, ToWire)}
        said = [self.translator.to_controller(e.data) for e in effects if isinstance(e, ToChannel)]
        return [
            ofproto_parser.msg(PATH, *ofproto_parser.header(data), data) for data in said if data
        ]

    def send(self, message):
        if not isinstance(message, bytes):
            message.xid = 9
            message.serialize()
            message = bytes(message.buf)
        translated, _ = self.translator.to_switch(message)
        return self.take(self.switch.message(b"".join(translated), 0, 0))

    def add(self, *actions, match=None, command=of.OFPFC_ADD, **fields):
        match = make.OFPMatch(**match or {})
        return self.send(make.OFPFlowMod(PATH, match, 0, command, actions=[*actions], **fields))

    def receive(self, frame=DATAGRAM, port=1):
        return self.take(self.switch.packet(port, parse(frame), 0))

    def flows(self, port=of.OFPP_NONE, **match):
        request = make.OFPFlowStatsRequest(PATH, 0, make.OFPMatch(**match), 0xFF, port)
        return self.send(request)[0].body


def out(port):
    return make.OFPActionOutput(port)


def test_the_features_list_the_ports():
    (reply,) = Connection().send(make.OFPFeaturesRequest(PATH))
    assert (reply.datapath_id, reply.xid, [*reply.ports]) == (5, 9, [1, 2, 3, of.OFPP_LOCAL])
    assert reply.ports[2].name == b"s5-eth2"


def test_a_miss_goes_to_the_controller_even_after_all_entries_were_deleted():
    it = Connection()
    it.add(out(2))
    assert not it.receive() and [*it.frames] == [2]
    it.add(command=of.OFPFC_DELETE)
    (asked,) = it.receive(port=3)
    assert (asked.in_port, asked.reason, asked.data) == (3, of.OFPR_NO_MATCH, DATAGRAM)
    it.add(out(of.OFPP_CONTROLLER), priority=0)
    assert it.receive()[0].reason == of.OFPR_ACTION


@pytest.mark.parametrize(
    ("match", "udp", "arp"),
    [
        ({"in_port": 1, "dl_src": "00:00:00:00:00:01", "dl_vlan": 0xFFFF}, True, True),
        ({"dl_vlan": 5}, False, False),
        ({"dl_type": 0x800, "nw_dst": "10.0.0.0", "nw_dst_mask": 24}, True, False),
        ({"dl_type": 0x800, "nw_dst": "10.0.1.0", "nw_dst_mask": 24}, False, False),
        ({"dl_type": 0x800, "nw_proto": 17, "tp_dst": 7}, True, False),
        ({"dl_type": 0x800, "nw_proto": 6, "tp_dst": 7}, False, False),
        ({"dl_type": 0x806, "nw_proto": 1, "nw_src": "10.0.0.1"}, False, True),
    ],
)
def test_a_match_selects_its_packets_and_is_reported_as_it_was_sent(match, udp, arp):
    it = Connection()
    it.add(out(2), match=match)
    asked = it.receive(), it.receive(arp_frame(ARP_REQUEST, A, (0, B[1])))
    assert (not asked[0], not asked[1]) == (udp, arp)
    sent = make.OFPMatch(**match)
    for shift in of.OFPFW_NW_SRC_SHIFT, of.OFPFW_NW_DST_SHIFT:
        if sent.wildcards >> shift & 32:  # Open vSwitch says that it ignores 32 bits, not 63.
            sent.wildcards &= ~(31 << shift)
    assert it.flows()[0].match.to_jsondict() == sent.to_jsondict()


def test_an_exact_entry_outranks_every_wildcard():
    it = Connection()
    it.add(out(2), priority=60000)
    exact = make.OFPMatch(
        0, 1, b"\0\0\0\0\0\1", b"\0\0\0\0\0\2", 0xFFFF, 0, 0x800, 0, 17, A[1], B[1], 1000, 7
    )
    exact.wildcards = 0
    it.send(make.OFPFlowMod(PATH, exact, 0, of.OFPFC_ADD, priority=1, actions=[out(3)]))
    it.receive()
    assert [*it.frames] == [3]


def test_actions_rewrite_in_order_and_add_a_missing_tag():
    it = Connection()
    actions = [
        *(make.OFPActionVlanVid(5), make.OFPActionSetDlDst(b"\0\0\0\0\0\7")),
        *(make.OFPActionSetNwDst(9), make.OFPActionSetTpDst(53), make.OFPActionVlanVid(6), out(2)),
        *(make.OFPActionStripVlan(), make.OFPActionEnqueue(3, 1)),
    ]
    it.add(*actions, command=of.OFPFC_MODIFY)  # It adds the entry, since none matches.
    it.receive()
    fields = oxm.VLAN_VID, oxm.ETH_DST, oxm.IPV4_DST, oxm.UDP_DST
    seen = {port: [one.headers[field] for field in fields] for port, one in it.frames.items()}
    assert seen == {2: [0x1006, 7, 9, 53], 3: [0, 7, 9, 53]}
    assert [*map(type, it.flows()[0].actions)] == [*map(type, actions)]


@pytest.mark.parametrize(
    ("bits", "reserved", "ports"),
    [
        (of.OFPPC_NO_FLOOD, of.OFPP_FLOOD, [3]),
        (of.OFPPC_NO_FLOOD, of.OFPP_ALL, [2, 3]),
        (of.OFPPC_NO_FLOOD, 2, [2]),
        (of.OFPPC_NO_FWD, of.OFPP_ALL, [3]),
        (of.OFPPC_NO_FWD, 2, []),
    ],
)
def test_the_configuration_of_a_port_limits_its_output(bits, reserved, ports):
    it = Connection()
    address = it.send(make.OFPFeaturesRequest(PATH))[0].ports[2].hw_addr
    assert not it.send(make.OFPPortMod(PATH, 2, address, bits, bits, 0))
    it.send(make.OFPPacketOut(PATH, of.OFP_NO_BUFFER, 1, [out(reserved)], DATAGRAM))
    assert [*it.frames] == ports
    (status,) = it.take(it.switch.port(2, False))
    assert (status.desc.port_no, status.desc.config, status.desc.state) == (2, bits, 1)


def test_statistics_and_removals_count_packets():
    it = Connection()
    it.add(out(2), match={"in_port": 1}, idle_timeout=3, flags=of.OFPFF_SEND_FLOW_REM, priority=8)
    it.add(out(1), match={"in_port": 2})
    it.receive()
    assert [flow.packet_count for flow in it.flows()] == [1, 0]
    assert [flow.idle_timeout for flow in it.flows(port=2) + it.flows(in_port=2)] == [3, 0]
    total = it.send(make.OFPAggregateStatsRequest(PATH, 0, make.OFPMatch(), 0xFF, of.OFPP_NONE))
    assert tuple(total[0].body[0]) == (1, len(DATAGRAM), 2)
    (table,) = it.send(make.OFPTableStatsRequest(PATH, 0))[0].body
    assert (table.max_entries, table.active_count) == (100, 2)
    ports = it.send(make.OFPPortStatsRequest(PATH, 0, of.OFPP_NONE))[0].body
    assert [port.port_no for port in ports] == [1, 2, 3, of.OFPP_LOCAL]
    assert it.send(make.OFPDescStatsRequest(PATH, 0))[0].body.dp_desc == b"s5"
    assert isinstance(it.send(make.OFPBarrierRequest(PATH))[0], make.OFPBarrierReply)
    (gone,) = it.take(it.switch.expire(3))
    assert (gone.match.in_port, gone.priority, gone.reason) == (1, 8, of.OFPRR_IDLE_TIMEOUT)
    assert (gone.duration_sec, gone.idle_timeout, gone.packet_count) == (3, 3, 1)


def raw(kind, body=b"", version=1):
    return struct.pack("!BBHI", version, kind, 8 + len(body), 9) + body


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (raw(of.OFPT_ECHO_REQUEST, version=4), (of.OFPET_BAD_REQUEST, of.OFPBRC_BAD_VERSION)),
        (raw(99), (of.OFPET_BAD_REQUEST, of.OFPBRC_BAD_TYPE)),
        (raw(of.OFPT_VENDOR, bytes(4)), (of.OFPET_BAD_REQUEST, of.OFPBRC_BAD_VENDOR)),
        (raw(of.OFPT_FLOW_MOD, bytes(10)), (of.OFPET_BAD_REQUEST, of.OFPBRC_BAD_LEN)),
        (raw(of.OFPT_STATS_REQUEST, b"\0\x09\0\0"), (of.OFPET_BAD_REQUEST, of.OFPBRC_BAD_STAT)),
        (raw(of.OFPT_PACKET_OUT, bytes(8)), (of.OFPET_BAD_REQUEST, of.OFPBRC_BUFFER_UNKNOWN)),
        (raw(of.OFPT_FLOW_MOD, bytes(72)), (of.OFPET_BAD_ACTION, of.OFPBAC_BAD_LEN)),
        (
            raw(of.OFPT_FLOW_MOD, bytes(67) + b"\x08\xff\xff\0\0"),
            (of.OFPET_BAD_ACTION, of.OFPBAC_BAD_OUT_PORT),
        ),
        (
            raw(of.OFPT_PORT_MOD, b"\0\x09" + bytes(22)),
            (of.OFPET_PORT_MOD_FAILED, of.OFPPMFC_BAD_PORT),
        ),
        (
            raw(of.OFPT_PORT_MOD, b"\0\x01" + bytes(22)),
            (of.OFPET_PORT_MOD_FAILED, of.OFPPMFC_BAD_HW_ADDR),
        ),
    ],
)
def test_a_wrong_request_gets_its_error_and_is_quoted(request_, error):
    (reply,) = Connection().send(request_)
    assert ((reply.type, reply.code), reply.xid, reply.data) == (error, 9, request_[:64])


def test_a_full_table_and_an_overlap_have_the_codes_of_1_0():
    it = Connection(table_size=1)
    it.add(match={"in_port": 1})
    errors = it.add() + it.add(flags=of.OFPFF_CHECK_OVERLAP)
    assert [(error.type, error.code) for error in errors] == [
        (of.OFPET_FLOW_MOD_FAILED, of.OFPFMFC_ALL_TABLES_FULL),
        (of.OFPET_FLOW_MOD_FAILED, of.OFPFMFC_OVERLAP),
    ]


def test_a_buffered_packet_is_sent_once_by_a_packet_out_or_a_flow_mod():
    it = Connection()
    first, second = (it.receive(port=port)[0].buffer_id for port in (1, 2))
    assert not it.send(make.OFPPacketOut(PATH, first, 1, [out(3)]))
    assert it.frames[3].data == DATAGRAM
    assert not it.add(out(of.OFPP_FLOOD), buffer_id=second) and [*it.frames] == [1, 3]
    (error,) = it.send(make.OFPPacketOut(PATH, first, 1, [out(3)]))
    assert error.type == of.OFPET_BAD_REQUEST and not it.frames


def test_a_reply_has_the_state_of_the_moment_at_which_the_switch_has_made_it():
    it = Connection()
    (request,), _ = it.translator.to_switch(raw(of.OFPT_GET_CONFIG_REQUEST, b""))
    in_flight = it.switch.message(request, 0, 0)
    it.send(make.OFPSetConfig(PATH, 0, 64))
    assert it.take(in_flight)[0].miss_send_len == 128
    assert it.send(make.OFPGetConfigRequest(PATH))[0].miss_send_len == 64


@pytest.mark.parametrize("is_buffered", [True, False])
def test_a_new_entry_counts_the_buffered_packet_of_its_flow_mod(is_buffered):
    it = Connection()
    buffer = it.receive()[0].buffer_id
    it.add(out(2), buffer_id=buffer if is_buffered else of.OFP_NO_BUFFER)
    (entry,) = it.flows()
    assert (entry.packet_count, entry.byte_count) == (is_buffered, is_buffered * len(DATAGRAM))
