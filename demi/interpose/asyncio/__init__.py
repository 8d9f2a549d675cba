"""A world of unmodified asyncio services: one loop, many hosts, one event per step.

An event loop is already the place where everything waits, so a loop without a selector
that runs its ready queue dry and then stops gives "one event, one host, run to quiescence"; what the host
then waits for are the next events, and nothing in the program needs to know.

`loop.py` is the loop, `host.py` a machine, `lifecycle.py` its starts and ends, `network.py` what is in
flight, `ports.py` who listens and who connects, `tcp.py` and `sockets.py` the transports, `substitutes.py`
clocks and entropy, `timers.py` timers and interruptions, `faults.py` what the outside does.  Not here:
choosing and recording.
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
