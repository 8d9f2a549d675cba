"""Two customers buy the last item from three unmodified services backed by PostgreSQL.

demi fuzz examples/shop_on_postgres.py          # apt-get install postgresql; pip install pg8000
"""

import demi
from demi.targets.sql import postgres

SCHEMA = "create table stock(n int); insert into stock values (1); create table paid(n int)"
RUN = "python3 shop_services.py"

target = demi.processes(
    "shop_on_postgres",
    {
        "db": lambda: postgres.server(SCHEMA),
        "stock": f"{RUN} stock {{db}}",
        "payments": f"{RUN} payments {{db}}",
        "shop": f"{RUN} shop {{stock}} {{payments}}",
        "ann": None,  # a client, which runs the commands that inputs return
        "bob": None,
    },
    items=(2, 3),
)


@target.input("ann", "bob")
def buy():
    return "curl -s -f -m 30 -X POST http://{shop}:8000/"


@target.history
def sold_once(operations):
    """The only item is sold at most once."""
    sold = [one.text for one in operations if one.status == "ok"]
    return " and ".join(sold) if len(sold) > 1 else None
