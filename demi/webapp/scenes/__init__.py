"""Race the requests of an application's own tests: the machinery behind `pytest --demi-races`.

A *scene* is the state just before one request of a test: a fork of the test process, which preserves its
settings and mocks, and a snapshot of its databases. Three kinds of process take part.

- The test process (`capture/`) takes scenes and offers those whose request wrote something new.
- The scene's fork starts one worker process per racing request, as a server with two workers would.
- The scheduler (`service.py`, or the `demi` command during a replay) owns private copies of the databases
  (`databases/`) and decides which worker's statement reaches them next (`world.py`). It is a separate
  interpreter, so the mocks and frozen clocks of the tests cannot affect it.
"""
