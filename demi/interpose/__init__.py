"""The runtimes that intercept a system under test and present it to the scheduler as a `World`.

`actors`, `asyncio`, `threads`, `processes` and `black_box` each run one kind of system; `network` and
`framing` serve all of them. Every step waits for the scheduler and affects one node, so replay, search
and minimization need no knowledge of the system. A step that is not enabled is reported, never raised.
Warnings go to `Notices`, and never enter a trace.
"""
