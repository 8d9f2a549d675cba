"""Mark a trace as one outcome of a scenario, so that a check of its fix explores that scenario again."""

from __future__ import annotations

from dataclasses import dataclass

from demi.trace.model import Trace, stored_in_footer, with_footer_key

EXPLORED = "explored"
"""The footer key of an `ExploredOrder`."""


@dataclass(frozen=True, slots=True)
class ExploredOrder:
    """`keeps_links` says whether all messages from one server to another have kept their order."""

    scenario: str
    delays: int
    keeps_links: bool


def explored_order_of(trace: Trace) -> ExploredOrder | None:
    return stored_in_footer(trace.footer, EXPLORED, ExploredOrder)


def with_explored_order(trace: Trace, order: ExploredOrder | None) -> Trace:
    return with_footer_key(trace, EXPLORED, order) if order and trace.footer else trace
