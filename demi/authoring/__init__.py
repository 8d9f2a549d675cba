"""The API for writing targets.

`actors`, `services`, `programs` and `processes` each return a `TargetBuilder`, whose decorators add
inputs and properties. Plain values are given as keywords (`options.py`).

A property is a function that returns None while it holds and otherwise a message; its docstring states
it. Properties differ in when they are checked: in every state, on each transition of a node, at
quiescence, or on a history. An obligation is something that no run may leave undone, either by ending
or by looping. Only weakly fair loops count (Lamport, TSE 1977; see `Moment`).
"""
