"""The pipelines that others published, rebuilt to be compared with demi's own on the same originals.

With the problem, the cache, the budget and the final verification the same, the table
of sizes and replays compares pass orders and nothing else.

`import baselines` adds them to the registry of the minimizer, as a plug-in's entry points would.
"""

from demi.minimizer.pipelines.default import PIPELINES

BASELINES = {
    "demi-tfb": "baselines.demi_tfb:DEMI_TFB",
    "demi-sts": "baselines.demi_sts:DEMI_STS",
    "no-diverge": "baselines.no_diverge:NO_DIVERGE",
    "ddmin": "baselines.ddmin:DDMIN",
    "cdd": "baselines.cdd:CDD",
}
PIPELINES.update(BASELINES)
