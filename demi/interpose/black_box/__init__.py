"""Run programs as black boxes, in real time, with proxies between them.

This is the fallback where system calls cannot be intercepted. Messages can still be reordered, and
nodes crashed, cut off or paused, so the same target works. Threads and clocks are real, so runs are not
repeatable: a finding has a reproduction rate, and the minimizer decides by majority.

The event `n1!clock#3` lets time pass until a program does something. A run ends after a period of
silence.
"""
