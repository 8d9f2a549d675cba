"""A package that adds one of each to demi: a target, a strategy, a pipeline, a format written and one read."""

import demi
from demi.plugins import ExportFormat as Format
from demi.plugins import ImportedRecording as Recording
from demi.plugins import ImportFormat, Pipeline
from demi.plugins import SeenMessage as Seen


class Door(demi.Node):
    def __init__(self):
        self.inside = []

    def on_message(self, ctx, sender, msg):
        if msg == "enter" and len(self.inside) < 2:
            ctx.set_timer(sender, after=1.0)

    def on_timer(self, ctx, name):
        self.inside.append(name)


class Guest(demi.Node):
    def on_start(self, ctx):
        ctx.send("door", "enter")


door = demi.actors("kept_door", {"door": Door, "a": Guest, "b": Guest, "c": Guest})


@door.invariant
def two_at_most(view):
    return f"{len(view['door'].inside)} are inside" if len(view["door"].inside) > 2 else None


class Oldest:
    """What is enabled first happens first."""

    name = "kept_oldest"
    offers = True

    def begin(self, world, seed, boot):
        return True

    def choose(self, enabled, last):
        return enabled[0]

    def draw(self, kind, bound):
        return 0


def make_oldest(profile, depth):
    return Oldest()


def one_by_one(problem, run):
    """Leave out each event alone, from the last to the first."""
    at = len(run.plan)
    while at > 0:
        at -= 1
        smaller = problem.test(run.plan[:at] + run.plan[at + 1 :])
        if smaller is not None:
            run, at = smaller, min(at, len(smaller.plan))
    return run


links = Format(
    ".csv",
    "who told whom, a line for each message",
    lambda source: "".join(f"{one.id.replace('>', ',')}\n" for one in source.trace if ">" in one.id),
)
single = Pipeline("each event alone", once={"one by one": one_by_one})


def read_calls(text):
    """Lines such as `a calls b`: each is a message that b gets."""
    said = [line.split(" calls ") for line in text.splitlines()]
    return Recording([Seen(to, "call", sender=by) for by, to in said])


calls = ImportFormat("lines such as: a calls b", read_calls)
