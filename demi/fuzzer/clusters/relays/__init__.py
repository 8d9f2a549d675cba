"""Test each server's own copy of the data, before and after the server has compacted its files.

In a *relay*, a minority is always away, and the data is handed on through one server at a time (`legs.py`).
All relays of a search begin with the same *fill*, a long series of writes (`opening.py`). A *pilot* run finds
out how long that has to be (`pilot.py`), so that each relay (`relay.py`) continues from a checkpoint shortly
before the first compaction. It also lists the moments for kills (`rehearsal.py`), which
the relays take in turn (`rounds.py`).
"""
