"""Policy routing between networks, which may or may not converge.

demi explore examples/bgp.py --set gadget=disagree      # settles, in one of two ways
demi explore examples/bgp.py --set gadget=bad           # oscillates forever

The gadgets follow Griffin, Shepherd and Wilfong, "The stable paths problem and interdomain routing",
IEEE/ACM Transactions on Networking, 2002. Network 0 is the destination. Every other network lists its paths
to it in order of preference, and may only use a path while the next hop uses the rest of that path. With
`late`, a network learns about its neighbours' choices after a delay.
"""

import demi

GADGETS = {
    "good": {1: ("130", "10"), 2: ("210", "20"), 3: ("30",)},
    "disagree": {1: ("120", "10"), 2: ("210", "20")},
    "bad": {1: ("130", "10"), 2: ("210", "20"), 3: ("320", "30")},
    "bad4": {1: ("130", "10"), 2: ("210", "20"), 3: ("3420", "30"), 4: ("420", "430")},
    "naughty": {1: ("130", "10"), 2: ("210", "20"), 3: ("3420", "30"), 4: ("430", "420")},
}


class Internet(demi.Node):
    """All networks. Each picks a path when its timer fires; the timer `3>1` tells 1 the path of 3."""

    def __init__(self, gadget: str, late: bool) -> None:
        self.paths = GADGETS[gadget]
        self.late = late
        self.used = dict.fromkeys(self.paths, "")
        longer = [(path[1], n) for n, paths in self.paths.items() for path in paths if path[2:]]
        self.heard = dict.fromkeys([f"{neighbour}>{network}" for neighbour, network in longer], "")

    def on_start(self, ctx: demi.Context) -> None:
        self.wake(ctx)

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        if name in self.heard:
            self.heard[name] = self.used[int(name[0])]
        else:
            self.used[int(name)] = self.best(int(name))
        if not self.late:
            self.heard = {link: self.used[int(link[0])] for link in self.heard}
        self.wake(ctx)

    def best(self, network: int) -> str:
        """Return the most preferred path that its next hop currently supports."""
        for path in self.paths[network]:
            if len(path) == 2 or self.heard[f"{path[1]}>{network}"] == path[1:]:
                return path
        return ""

    def wake(self, ctx: demi.Context) -> None:
        """Set a timer for every pending change of path and every pending announcement."""
        due = {str(network): self.best(network) != used for network, used in self.used.items()}
        due |= {link: path != self.used[int(link[0])] for link, path in self.heard.items()}
        for name, comes in due.items():
            if comes:
                ctx.set_timer(name, after=1.0)
            else:
                ctx.cancel_timer(name)


bgp = demi.actors(
    "bgp",
    {"internet": Internet},
    settings={"gadget": "bad", "late": False},
    allowed={"gadget": list(GADGETS)},
    items=(0, 0),
)


@bgp.observe
def routes(internet: Internet) -> dict[str, str]:
    return {f"from{network}": path for network, path in internet.used.items()}


@bgp.eventually
def settled(view: demi.View) -> str | None:
    """The routes settle."""
    return None if view.quiescent() else "routes still change"
