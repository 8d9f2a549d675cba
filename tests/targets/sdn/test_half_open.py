"""A switch comes again before the controller has noticed that its old connection is dead."""

from __future__ import annotations

from pathlib import Path

import pytest

from demi.core.events import External, Kind
from demi.core.target import configure
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.run import one_run
from demi.scheduler.execute import Subject
from demi.targets.sdn import TARGET
from demi.targets.sdn.channels import HALF_OPEN_MAX

MONITOR = '''
from os_ken.base import app_manager
from os_ken.controller import ofp_event
from os_ken.controller.handler import CONFIG_DISPATCHER, DEAD_DISPATCHER, MAIN_DISPATCHER, set_ev_cls
from os_ken.ofproto import ofproto_v1_3


class Monitor(app_manager.OSKenApp):
    """Knows the switches by id, and forgets the new connection when the old one dies."""

    OFP_VERSIONS = (ofproto_v1_3.OFP_VERSION,)

    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.switches = {}

    @set_ev_cls(ofp_event.EventOFPStateChange, [MAIN_DISPATCHER, DEAD_DISPATCHER])
    def state(self, event):
        if event.state == MAIN_DISPATCHER:
            self.switches[event.datapath.id] = event.datapath
        else:
            self.switches.pop(event.datapath.id, None)

    @set_ev_cls(ofp_event.EventOFPSwitchFeatures, CONFIG_DISPATCHER)
    def greet(self, event):
        datapath = event.msg.datapath
        parser, protocol = datapath.ofproto_parser, datapath.ofproto
        ask = parser.OFPActionOutput(protocol.OFPP_CONTROLLER, protocol.OFPCML_NO_BUFFER)
        does = [parser.OFPInstructionActions(protocol.OFPIT_APPLY_ACTIONS, [ask])]
        datapath.send_msg(parser.OFPFlowMod(datapath=datapath, priority=0, instructions=does))

    @set_ev_cls(ofp_event.EventOFPPacketIn, MAIN_DISPATCHER)
    def packet(self, event):
        self.switches[event.msg.datapath.id]
'''


def subject(folder: Path, **settings: object) -> Subject:
    """The application above, with the defaults of the target."""
    (folder / "monitor.py").write_text(MONITOR, "utf-8")
    return Subject(TARGET, configure(TARGET, "", {"app": str(folder / "monitor.py"), **settings}))


def found(under: Subject, runs: int) -> set[str]:
    """What the first runs of a hunt break."""
    plan = FuzzPlan(TARGET.profile(under.config), "random", seed=1)
    seen = [one_run(under, plan, number).violation for number in range(runs)]
    under.world.close()
    return {one.fingerprint.partition(":")[0] for one in seen if one}


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{"hosts": "plain"}, {}])
def test_the_end_of_an_old_connection_is_found_by_a_hunt(tmp_path: Path, settings) -> None:
    assert found(subject(tmp_path, **settings), 8) == {"crash/KeyError@packet"}


@pytest.mark.slow
def test_on_the_native_hub_the_application_is_not_told_of_it(tmp_path: Path) -> None:
    assert found(subject(tmp_path, hub_kill=False), 8) == set()


@pytest.mark.slow
def test_old_connections_end_one_after_the_other(tmp_path: Path) -> None:
    under = subject(tmp_path)
    world = under.world
    world.reset(1)
    again = [External(Kind.INJECT, ("s1",), "reopen", None)] * (HALF_OPEN_MAX + 1)
    ends = [External(Kind.INJECT, ("c1", "s1"), "lapse", None)] * HALF_OPEN_MAX
    events = world.offer([*again, *ends])
    for at in range(HALF_OPEN_MAX):
        assert events[-1] not in world.enabled() or at
        assert world.step(events[at]).enabled
    assert events[HALF_OPEN_MAX] not in world.enabled()
    for end in events[-HALF_OPEN_MAX:]:
        assert world.step(end).enabled
    assert not world.half_open and events[HALF_OPEN_MAX] in world.enabled()
    world.close()
