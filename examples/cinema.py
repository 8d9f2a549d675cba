"""Three Flask services of a cinema, and what a guest sees when one of them fails.

demi explore examples/cinema.py --faults 1 --items 1                    # a table of faults and responses
demi explore examples/cinema.py --faults 1 --items 1 --bug careless     # the whole page fails
"""

import demi

SERVICES = ("users", "bookings", "movies", "browser")


def program(name):
    def made(careless):
        environ = {"CARELESS": "yes"} if careless else {}
        return demi.Program(f"cinema_services.py:{name}", environ=environ)

    return made


target = demi.programs(
    "cinema",
    {name: program(name) for name in SERVICES},
    settings={"careless": False},
    bugs=[
        demi.Bug(
            "careless", "an error is read as a movie", {"careless": True}, "a_title_may_be_missing"
        )
    ],
    items=(1, 3),
    steps=500,  # the servers poll twice a second, which uses up steps
)
target.fault("fail_before", "users", "movies")


@target.input("browser", name=["ann", "bob"])
def look(program, name):
    program.look(name)


@target.calls
def a_title_may_be_missing(calls):
    """If only the movies fail, guests see their bookings without titles."""
    return calls("users").answered(500).never()
