"""An office takes payments and an archive stores them. With the bug, it confirms them too early."""

import demi


class Client(demi.Node):
    def __init__(self):
        self.asked = 0
        self.confirmed = 0

    def on_message(self, ctx, sender, msg):
        if sender == "ext":
            self.asked += 1
            ctx.send("office", ("pay", self.asked))
        else:
            self.confirmed = msg[1]


class Office(demi.Node):
    def __init__(self, hasty):
        self.hasty = hasty
        self.last = 0

    def on_message(self, ctx, sender, msg):
        what, number = msg
        if what == "pay":
            self.last = number
            ctx.send("archive", ("keep", number))
        if what == ("pay" if self.hasty else "kept"):
            ctx.send("client", ("paid", number))


class Archive(demi.Node):
    def __init__(self):
        self.last = 0

    def on_message(self, ctx, sender, msg):
        self.last = msg[1]
        ctx.send("office", ("kept", self.last))


payments = demi.actors(
    "payments",
    {"client": Client, "office": Office, "archive": Archive},
    settings={"hasty": False},
    bugs=[demi.Bug("hasty", "confirms before it is kept", {"hasty": True}, "confirmed_is_kept")],
)


@payments.input("client")
def pay():
    return "pay"


@payments.invariant
def confirmed_is_kept(view):
    """Every confirmed payment is in the archive."""
    confirmed, kept = view["client"].confirmed, view["archive"].last
    return f"payment {confirmed} is confirmed, the archive has {kept}" if confirmed > kept else None


@payments.quiescence
def all_agree(view):
    """When no message is in flight, the office and the archive agree."""
    office, archive = view["office"].last, view["archive"].last
    return f"the office has {office}, the archive {archive}" if office != archive else None


@payments.eventually
def answered(view):
    """Every payment is eventually confirmed."""
    client = view["client"]
    missing = client.asked - client.confirmed
    return f"{missing} payments are not confirmed" if missing else None
