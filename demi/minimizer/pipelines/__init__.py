"""Pipelines: which passes run in which order, and how candidates are replayed; and the default one.

What a pass gave in this minimization says more of what it will give than any fixed order,
so of the passes that may run in any order the one that has removed most per replay comes next.  The first
round, in which nothing has been measured, takes the order of the pipeline, and so do ties.  Passes that must
keep their place (a forward search between two deletions) keep it.

The default removes internal events before external ones: prefixes and clocks cut a run of thousands to a
hundred in some fifty replays, most of them short, and only then is every input tried.  What is left then
often fits into a smaller system, which is tried before single events go, and again behind them.  A forward
search takes steps and no replays, and a proof ends everything: where few events are possible at a time a
short one is enough, so there is one before the pass with most replays and one behind it, before inputs change
their order.  The long one, whose cost grows fast with every event too many, comes last.

Not here: what happens before and after the passes (`demi.minimizer.minimize`).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
