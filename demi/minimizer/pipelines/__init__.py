"""Pipelines decide which passes run in which order, and how candidates are replayed.

Among the passes that may run in any order, the one that has removed the most events per replay in this
minimization runs next. The first round and ties use the listed order.

The default pipeline removes internal events before external ones: prefixes and clock clusters cut a run
of thousands of events to about a hundred in some fifty short replays, and only then is each input
tried. What remains often fits into a smaller system, which is tried before and after single events are
removed.

A forward search costs steps instead of replays, and if it proves that no shorter run exists, the
minimization is over. A short search therefore runs before and after the pass with the most replays. The
long one, whose cost grows quickly with every surplus event, comes last.
"""
