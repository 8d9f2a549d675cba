"""Around a user's controller, a link stays down for long enough to show whether packets go around it."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import pytest

from demi.core.events import External, Kind, Wait
from demi.core.target import configure
from demi.fuzzer.plan import generate
from demi.scheduler.execute import Subject
from demi.targets import sdn
from tests.targets.sdn.test_half_open import found

PATHS = (Path(sdn.__file__).parent / "apps" / "paths.py").read_text("utf-8")


def lasting_cuts(topology: str) -> set[tuple[str, ...]]:
    config = configure(sdn.TARGET, "", {"hosts": "real", "topology": topology, "inputs": "cut"})
    items = generate(sdn.TARGET.profile(config), (), seed=1).items
    return {
        item.nodes
        for item, following in pairwise(items)
        if isinstance(item, External) and item.kind is Kind.CUT and following == Wait()
    }


def test_only_a_link_with_a_way_around_it_stays_down() -> None:
    assert len(lasting_cuts("ring:3")) == 3
    assert lasting_cuts("line:3") == set()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("reaction", "expected"), [("self.unplugged()", set()), ("pass", {"BlackHole/dead port"})]
)
def test_a_controller_must_route_around_a_link(tmp_path: Path, reaction, expected) -> None:
    forgetting = "self.ports[dpid].pop(number, None)\n            "
    source = PATHS.replace(forgetting + "self.unplugged()", forgetting + reaction)
    (tmp_path / "routes.py").write_text(source, "utf-8")
    settings = {"topology": "ring:3", "inputs": "ping:2 cut:1", "count": 12}
    config = configure(sdn.TARGET, "", {"app": str(tmp_path / "routes.py"), **settings})
    assert found(Subject(sdn.TARGET, config), 3) == expected
