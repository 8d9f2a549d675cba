"""Write skew: two doctors go off call concurrently, which PostgreSQL allows below SERIALIZABLE.

demi fuzz examples/doctors.py --set level=serializable       # apt-get install postgresql
"""

from demi.targets.sql import postgres

LEAVES = "update doctor set on_call = false where name = '{who}'"

target = postgres(
    "doctors",
    schema="create table doctor(name text, on_call bool);"
    " insert into doctor values ('ann', true), ('bob', true)",
    arguments={"who": ["ann", "bob"]},
    transactions={
        "leave": [f"{LEAVES} and (select count(*) from doctor where on_call) > 1"],
    },
    never="select 'nobody' where not exists (select from doctor where on_call)",
    level="repeatable read",
)
