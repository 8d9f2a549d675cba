"""A board tracks parcels from the reports of two offices, which can arrive in any order.

demi fuzz examples/parcels.py                      # the last report to arrive wins
demi fuzz examples/parcels.py --set numbered=true  # the newest report wins: no violation
"""

import demi


class Board(demi.Node):
    def __init__(self, numbered):
        self.numbered = numbered
        self.places = {}  # maps a parcel to its latest report number and place
        self.got = []

    def on_message(self, ctx, sender, msg):
        self.got.append(msg)
        self.apply(msg)

    def apply(self, report):
        parcel, number, place = report
        known = self.places.get(parcel, (0, ""))
        if number > known[0] or not self.numbered:
            self.places[parcel] = (number, place)


class Office(demi.Node):
    def on_message(self, ctx, sender, msg):
        ctx.send("board", (msg["parcel"], msg["number"], ctx.name))


target = demi.actors(
    "parcels", {"board": Board, "north": Office, "south": Office}, settings={"numbered": False}
)


@target.input("north", "south", parcel=["p1", "p2"], number=lambda draw: draw.number + 1)
def report(parcel, number):
    return {"parcel": parcel, "number": number}


@target.quiescence(name="OrderDependent")
def the_order_does_not_matter(view, numbered):
    """The board does not depend on the order in which the reports arrive."""
    found = demi.order_dependence(
        view["board"].got,
        make=lambda: Board(numbered),
        feed=Board.apply,
        observe=lambda board: board.places,
        sender=lambda report: report[2],  # reports from one office stay in order
    )
    return found and found.text


@target.quiescence(name="NotIdempotent")
def a_report_may_come_twice(view, numbered):
    """The board does not change if a report arrives twice."""
    found = demi.repeat_dependence(
        view["board"].got,
        make=lambda: Board(numbered),
        feed=Board.apply,
        observe=lambda board: board.places,
    )
    return found and found.text
