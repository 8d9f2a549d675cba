"""Run actors: plain classes whose only way to affect anything is their context.

Because every effect goes through the context (messages, timers, log lines, durable state,
randomness), one handler call is one atomic step of one node, which is all that replay and search
need.

`node.py` has what users subclass, `world.py` executes steps, `state.py` computes digests and
checkpoints, `faults.py` injects faults, and `step_cache.py` skips steps whose result is known.
"""
