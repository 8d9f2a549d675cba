"""Draw the episodes of a run: which nodes they concern, what happens in them, and for how long.

There are two shapes of episode, and neither knows a protocol:

- A *storm* draws each action anew from a random subset of the target's inputs and faults (swarm testing;
  Groce et al., ISSTA 2012), with gaps from milliseconds to seconds.
- A *framed* episode holds one fault in force from its start to its end, and meanwhile repeats one or two
  actions. Code that handles a fault is mostly tested with nothing else going on, and once.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from demi.core.target import Choice, offer
from demi.core.world import SupportsFunctions, World, supports
from demi.faults.arguments import action_of, aim_stall, is_open_stall
from demi.faults.declared import Action, list_actions, list_events
from demi.faults.kinds import COMMAND_CHANGES, STALL, FaultKind
from demi.faults.recognize import is_disturbance, is_repair, is_request, kind_of, kind_of_choice
from demi.fuzzer.plan import pick_choice
from demi.scheduler.clusters.roles import string_arguments
from demi.scheduler.strategies.base import Draws

STORM_SECONDS = 1.0, 10.0
FRAME_SECONDS = 2.0, 8.0
OUTAGE_SECONDS = 15.0, 120.0
"""The length of one frame in three, if there are outages: heartbeats, leases and sessions expire in it."""
STORM_GAP_SECONDS = 0.2, 3.0
FRAMED_GAP_SECONDS = 0.5, 2.0
"""The range of an episode's longest gap between two actions."""
FAULT_SECONDS = 0.02, 10.0
STALL_SECONDS = 0.5, 8.0
MAX_FAULTS = 1, 1, 2, 4
FRAME_STALL_SHARE = 4
MAX_FRAME_STALLS = 8
"""A frame of stalls takes one in so many of its node's recent functions, up to a limit. A node has many
threads, and each stops at the first of these functions that it enters."""
AIMING_DRAWS = 8
"""How often an input or fault is drawn to find one that concerns the episode's nodes."""


@dataclass(frozen=True, slots=True)
class EpisodeParameters:
    """The randomly drawn parameters of one episode: a short burst of inputs and faults around two nodes."""

    focus: str
    """The node that most actions are aimed at."""
    partner: str
    """The only other node that actions should concern."""
    seconds: float
    longest_gap: float
    max_faults: int
    """How many faults may await their repairs at the same time, apart from the frame."""
    reaction_probability: float
    """The probability of acting at once after a rare log line."""
    choices: Sequence[Choice] = ()
    """The kinds of actions of a storm."""
    frame: Sequence[Action] = ()
    """The faults that last for the whole of a framed episode."""
    repeated_actions: Sequence[Action] = ()
    """The actions that a framed episode repeats."""

    @property
    def pair(self) -> set[str]:
        return {self.focus, self.partner}


class EpisodeDraws:
    """Draws the episodes of one run, and their actions, from some kinds of inputs and faults."""

    def __init__(
        self,
        world: World,
        choices: Sequence[Choice],
        draws: Draws,
        has_clients: bool = False,
    ) -> None:
        """With `has_clients`, the cluster has work without any input."""
        self._has_clients = has_clients
        self.inputs: list[Choice] = []
        self.actions: dict[str, Choice] = {}
        """The administrative actions, by their names."""
        self.command_changes: dict[FaultKind, set[str]] = {}
        """The servers for which the target declares an upgrade, and a downgrade."""
        self._used_numbers: set[int] = set()
        self._world = world
        self._choices = choices
        self._draws = draws
        self._action_count = 0
        self._lasting_faults: list[Choice] = []
        disturbed = set[str]()
        for choice in choices:
            actions = list_actions(choice, world.names)
            for event in (event for action in actions for event in action):
                if (kind := kind_of(event)) is not None and kind in COMMAND_CHANGES:
                    self.command_changes.setdefault(kind, set()).update(event.nodes)
            if all(map(_is_lasting, actions)):
                self._lasting_faults.append(choice)
                disturbed.update(node for action in actions for node in action[0].nodes)
            elif actions[0] and (name := action_of(actions[0][0])):
                self.actions.setdefault(name, choice)
            elif all(action and all(map(is_request, action)) for action in actions):
                self.inputs.append(choice)
        # Episodes are about the nodes that get faults, and not about their clients.
        self.servers = [name for name in world.names if name in disturbed] or world.names

    def draw_episode(self, leader: str, has_outages: bool) -> EpisodeParameters:
        """Draw the next burst of inputs and faults. It usually targets the `leader` and holds one
        fault in force throughout. With `has_outages`, some faults last for minutes.
        """
        draws = self._draws
        names = self.servers
        focus = leader if leader in names and draws.below(8) else draws.choice(names)
        partner = draws.choice([name for name in names if name != focus] or names)
        if self._lasting_faults and draws.below(4):
            return self._draw_framed_episode(focus, partner, has_outages)
        return EpisodeParameters(
            focus,
            partner,
            self._draw_seconds(*STORM_SECONDS),
            self._draw_seconds(*STORM_GAP_SECONDS),
            draws.choice(MAX_FAULTS),
            draws.choice((0.0, 0.2, 0.6)),
            [choice for choice in self._choices if draws.below(2)] or self._choices,
        )

    def _draw_framed_episode(
        self, focus: str, partner: str, has_outages: bool
    ) -> EpisodeParameters:
        """Draw an episode that holds one fault (its frame) on `focus` or `partner` throughout, while it
        repeats one or two actions.
        """
        draws = self._draws
        least, most = FRAME_SECONDS
        seconds = round(least + draws.unit() * (most - least), 3)
        gap = self._draw_seconds(*FRAMED_GAP_SECONDS)
        if has_outages and not draws.below(3):
            seconds = self._draw_seconds(*OUTAGE_SECONDS)
            gap = 4 * seconds  # Further faults would disturb the silence that lets timeouts expire.
        episode = EpisodeParameters(
            focus, partner, seconds, gap, max_faults=1, reaction_probability=0.0
        )
        kind = pick_choice(self._lasting_faults, draws)
        # The leader has the most threads at work, and so gets most of the stalls.
        hits_focus = draws.below(4 if kind_of_choice(kind) is STALL else 2)
        fault = self._draw_aimed(episode.pair, kind, focus if hits_focus else partner)
        frame = self._aim_stalls(fault, seconds, is_frame=True)
        # A stalled thread matters if the cluster changes meanwhile, and a fault if work arrives meanwhile.
        inputs = [choice for choice in self._choices if choice not in self._lasting_faults]
        inputs = [] if self._has_clients else inputs
        preferred = self._lasting_faults if is_open_stall(fault[0]) else inputs
        preferred = [choice for choice in preferred if choice is not kind]
        repeated_actions = []
        pools = [preferred or self._choices]
        if draws.below(3) == 0:
            pools.append(self._choices)
        for kinds in pools:
            subject = fault[0].nodes[0] if is_open_stall(fault[0]) else focus
            repeated_actions.append(
                self._draw_aimed(episode.pair, pick_choice(kinds, draws), subject)
            )
        return replace(episode, frame=frame, repeated_actions=repeated_actions)

    def draw_action(self, episode: EpisodeParameters) -> Action:
        """Draw the next input or fault of an episode."""
        draws = self._draws
        if episode.repeated_actions:
            action = draws.choice(episode.repeated_actions)
        else:
            subject = episode.focus if draws.below(4) else episode.partner
            action = self._draw_aimed(episode.pair, pick_choice(episode.choices, draws), subject)
        return self._aim_stalls(action, self._draw_seconds(*STALL_SECONDS), is_frame=False)[0]

    def is_command(self, action: Action) -> bool:
        """Return whether something is sent to a cluster beside its steady clients' work, and is no fault."""
        return self._has_clients and all(is_request(one) or action_of(one) for one in action)

    def list_addressees(self, name: str) -> set[str]:
        """Return the servers to which an action may be sent."""
        return {event.nodes[0] for event in list_events([self.actions[name]], self._world.names)}

    def aim_action(self, name: str, server: str) -> Action:
        """Draw an administrative action, for this server if it may be sent there."""
        return self._draw_aimed({server}, self.actions[name], server)

    def draw_input(self, node: str) -> Action:
        """Draw one of the target's inputs, for this node if it may be given there."""
        return self._draw_aimed({*self.servers}, pick_choice(self.inputs, self._draws), node)

    def with_unused_number(self, action: Action) -> Action:
        """Return an action for one more use. An input that is repeated keeps its random numbers but gets
        a new `draw.number`, from which a workload derives values that are unique in their run.
        """
        drawn = action[0].drawn if action and is_request(action[0]) else None
        if drawn is None:
            return action
        if drawn.number not in self._used_numbers:
            self._used_numbers.add(drawn.number)
            return action
        (choice, *_) = (choice for choice in self._choices if choice.name == drawn.choice)
        draws = iter(drawn.draws)
        number = self._action_count + 1
        again = offer(choice, lambda bound: next(draws, 0) % bound, self._world.names, number)
        if [event.args for event in again] == [event.args for event in action]:
            return action
        self._action_count = number
        self._used_numbers.add(number)
        return [replace(event, among=()) for event in again]

    def draw_gap(self, episode: EpisodeParameters) -> float:
        """Draw the seconds until an episode's next action."""
        return self._draw_seconds(
            episode.longest_gap / (4 if episode.frame else 30), episode.longest_gap
        )

    def draw_duration(self, episode: EpisodeParameters, seconds_left: float) -> float:
        """Draw how many seconds a fault lasts. If the episode holds another fault throughout, this one
        ends within `seconds_left`.
        """
        if episode.frame:
            return seconds_left * (0.2 + 0.7 * self._draws.unit())
        if self._draws.below(2):
            return self._draw_seconds(*FAULT_SECONDS)
        _, longest = FAULT_SECONDS
        return self._draws.unit() * longest  # Most timeouts take a second or more.

    def _draw_aimed(self, pair: set[str], choice: Choice, subject: str) -> Action:
        """Draw an action of one kind that hits `subject`, and names only the nodes of `pair` if it can."""
        names = self._world.names

        def count_misses(action: Action) -> tuple[bool, bool, int]:
            """Rank an action: does it miss the subject, name other nodes, or leave out one of the pair?"""
            named = {name for event in action for name in (*event.nodes, *string_arguments(event))}
            misses_subject = any(subject not in event.nodes for event in action)
            return (
                misses_subject,
                not named.isdisjoint(set(self.servers) - pair),
                len(pair - named),
            )

        self._action_count += 1
        below = self._draws.below
        candidates = [offer(choice, below, names, self._action_count) for _ in range(AIMING_DRAWS)]
        return [replace(event, among=()) for event in min(candidates, key=count_misses)]

    def _aim_stalls(self, action: Action, seconds: float, *, is_frame: bool) -> list[Action]:
        """Expand a thread stall that names no function into stalls at functions that its node has
        recently entered. Any other action is returned as the only element.
        """
        world = self._world
        if not (action and is_open_stall(action[0]) and supports(world, SupportsFunctions)):
            return [action]
        recent = world.recent_functions(self._world.names.index(action[0].nodes[0]))
        functions = [name for name, is_durable in recent.items() if is_durable]
        # A decision that has gone stale does lasting harm if it is written to the disk, so half of the
        # stalls come before a function that does this.
        if not functions or self._draws.below(2):
            functions = [*recent] or [""]
        count = min(-(-len(functions) // FRAME_STALL_SHARE), MAX_FRAME_STALLS) if is_frame else 1
        chosen = [functions.pop(self._draws.below(len(functions))) for _ in range(count)]
        return [[aim_stall(action[0], function, seconds)] for function in chosen]

    def _draw_seconds(self, least: float, most: float) -> float:
        """Draw a log-uniform duration."""
        return round(float(least * (most / least) ** self._draws.unit()), 3)


def _is_lasting(action: Action) -> bool:
    """Return whether an action is a fault whose duration an episode can choose."""
    if not action or not is_disturbance(action[0]):
        return False
    return is_open_stall(action[0]) or (is_repair(action[-1]) and not is_repair(action[0]))
