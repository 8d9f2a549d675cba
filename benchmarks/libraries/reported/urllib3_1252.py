"""urllib3 #1252: threads that share a PoolManager get ClosedPoolError."""

import demi

SERVER = "programs/pooling.py:serve"
target = demi.programs(
    "urllib3_1252", {"a": SERVER, "b": SERVER, "client": "programs/pooling.py:idle"}, items=(2, 4)
)


@target.input("client", host=["a", "b"])
def get(program, host):
    program.get(host)


@target.invariant
def no_pool_is_closed(view):
    return next((line for line in view.printed("client") if "ClosedPoolError" in line), None)
