"""Models of six distributed protocols with two bugs each, as a held-out benchmark for searches.

The models were written without knowledge of the search strategies, so do not tune a strategy on them.
The default settings of each target give the correct protocol. The modules name the kind of defect that
each bug stands for; none reproduces the code of a real system.
"""

from demi import Target

from . import checkpoints, isr, rebalance, regions, tombstones, zab

TARGETS: tuple[Target, ...] = (
    zab.model.target,
    isr.model.target,
    tombstones.model.target,
    rebalance.model.target,
    regions.model.target,
    checkpoints.model.target,
)
