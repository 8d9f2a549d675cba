"""Run unmodified asyncio services: one loop, many hosts, and one event per step.

An event loop is where a service waits. demi's loop has no selector: it runs its ready callbacks and
then stops, and whatever the host is waiting for becomes the next enabled events.

`world.py` ties the parts together. `loop.py`, `timers.py`, `readiness.py` and `transports.py` are the
event loop; `sockets.py`, `tcp.py`, `udp.py`, `ports.py` and `names.py` are the network; `host.py` and
`lifecycle.py` are the machines; `substitutes.py` patches clocks and randomness. Hosts with threads
add `host_threads.py`, `threading_patches.py`, `thread_loop.py`, `preemption.py` and `sqlite.py`.
"""
