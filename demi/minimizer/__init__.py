"""From a failing run of thousands of events to its minimal causal sequence.

A candidate is a list of requested events.  One question is asked of it: does a lenient replay of these
events show the violation with the same fingerprint?  Candidates are ordered by (externals, events), and
everything defers to that one order: a run is better exactly when it is smaller.

Passes go from great cuts to small ones: rows of timers, prefixes, clusters by clock, stretches, externals,
nodes that may be left out, trees of sends, internals in chunks and one by one, a bounded search, values,
another order of what is left.  Each asks about plans made from the best run (`engine.py`) and starts from
the best run of the one before, so stopping at any time gives the best so far.  Rounds of passes end when
none of them improves: a local minimum under all of them.  Passes that may run in any order are ordered by
events removed per replay.

The result is certified: every remaining event is left out alone, and what happens then is kept beside it.
When one of those runs fails, it is smaller, and the passes go on from there.  The result is replayed
strictly before anybody sees it.

Which pass came from where (DEMi, NSDI 2016; STS, SIGCOMM 2014; ddmin, TSE 2002) is said in each module.
Not here: the passes (`passes/`), their order (`pipelines/`), asking (`problem.py`).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
