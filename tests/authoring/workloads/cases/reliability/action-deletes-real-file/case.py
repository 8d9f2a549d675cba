"""The server's folder is private, but the operator's command sees the real one."""

from pathlib import Path

import demi

DATA = Path(__file__).resolve().parent / "real-data"
target = demi.replicated(
    "prune",
    {"n1": f"python3 -S plain.py {DATA}/log"},
    add="base.py:add",
    read="base.py:read",
    admin={"prune": f"find {DATA} -name *.snap -delete"},
    faults=["crash"],
    steps=250,
)
