"""Reduce a failing run of thousands of events to its minimal causal sequence.

A candidate is a list of requested events. It is accepted if a lenient replay of those events shows a
violation with the original fingerprint. Candidates are ordered by their number of external events, then
by their length, and a run is better exactly if it is smaller in that order.

The passes go from large cuts to small ones: rows of timers, prefixes, clusters by logical clock,
stretches, external events, unneeded nodes, trees of messages, chunks and single events, a bounded
search, values, and finally a more readable order. Each starts from the best run so far, so the
minimizer can be stopped at any time. The passes repeat until none of them makes progress.

The result is then certified: each remaining event is left out alone, and the outcome is stored beside
it. If one of those runs still fails, it is smaller, and the passes continue from it. The final run is
replayed strictly before it is reported.

`driver.py` runs a minimization, `pipelines/` orders the passes, `passes/` proposes candidates, and
`engine.py` and `problem.py` test them. Each pass names its source (DEMi, NSDI 2016; STS, SIGCOMM 2014;
ddmin, TSE 2002).
"""
