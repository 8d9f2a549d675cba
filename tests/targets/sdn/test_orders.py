"""Does an application want the same tables whatever the order in which its switches speak?"""

from __future__ import annotations

import pytest

from demi.core.target import configure
from demi.scheduler.execute import Subject
from demi.targets.sdn import TARGET

pytest.importorskip("os_ken", reason="os-ken is an extra")


@pytest.mark.slow
@pytest.mark.parametrize(("order", "found"), [("heard", True), ("sorted", False)])
def test_an_application_that_depends_on_the_order_is_found_without_any_input(
    order: str, found: bool
) -> None:
    settings = {
        "app": "pairs",
        "topology": "ring:4",
        "options": f"--order {order}",
        "replay_orders": 4,
    }
    subject = Subject(TARGET, configure(TARGET, "none", settings))
    subject.world.reset(1)
    details = []
    for invariant in subject.invariants:
        _, detail = invariant.check(subject.world.observe(), invariant.start())
        details += [(invariant.name, detail.text)] if detail is not None else []
    subject.world.close()
    assert [name for name, _ in details] == ["OrderDependent"] * found
    assert all("which comes first" in text and "connects" in text for _, text in details)
