"""Run a project's own tests under many schedules, and explain the flaky ones: `demi test`.

`commands.py` turns a command line into programs, `world.py` runs one test of a program, and `outcomes.py`
says how that has ended. `search.py` searches one test with the schedules of `schedules.py`, and
`reduction.py` cuts a failing one down to the holds that it needs.
"""
