"""Let another search take some turns of a random one, on the same workers and within a bound.

A *turn* takes the place of one run. It begins when all lower runs are made, and may spend a fixed part of the
work that these have done. Work is counted in system calls, so the result depends neither on real time nor on
the number of workers. A turn that can afford nothing is an ordinary run. `engine/clusters/point_share.py`
gives the turns to the fault points.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import Any, NamedTuple, Self

from demi.fuzzer.deck import deal
from demi.fuzzer.results import Block, BlockTally, ShareState
from demi.scheduler.execute import Subject
from demi.scheduler.workers import Killed

FIRST_TURN = 10
"""A search of so many runs has no turn."""
TURN_WEIGHTS = {False: 4, True: 1}
"""How often there is a turn. This does not change how much work the turns get."""

Turn = Generator[None, None, Block | None]
"""It yields while it waits for a task, and returns its result, or None if it has done nothing."""


class TurnTask(NamedTuple):
    """A task of a turn, with the function that does it in a worker."""

    function: Callable[[Subject, Any], object]
    task: object

    def perform(self, subject: Subject) -> Block:
        return Block(0, 0, 0, answer=self.function(subject, self.task))


class TaskRelay:
    """A `TaskEngine` that never waits. The search passes its tasks to the workers, and their answers back."""

    task_seconds = 0.0

    def __init__(self, function: Callable[[Subject, Any], object]) -> None:
        self.function = function
        self.slots = 1
        self.tasks: list[Any] = []
        self.unsent: list[TurnTask] = []
        self.arrived: list[tuple[Any, Any]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None: ...

    def submit(self, task: object) -> None:
        self.tasks.append(task)
        self.unsent.append(TurnTask(self.function, task))

    def send_again(self) -> None:
        self.unsent = [TurnTask(self.function, task) for task in self.tasks]

    def put_result(self, sent: TurnTask, block: Block | Killed) -> None:
        self.tasks.remove(sent.task)
        self.arrived.append((sent.task, block if isinstance(block, Killed) else block.answer))

    def answers(self, seconds: float) -> list[tuple[Any, Any]]:
        arrived = self.arrived
        self.arrived = []
        return arrived


class Share:
    """The turns of one search. It outlasts the pauses, after which there are other workers.

    Args:
        take_turn: Gets the turn's number, the work of the lower runs, and what earlier turns have left.
    """

    def __init__(self, relay: TaskRelay, take_turn: Callable[[int, int, ShareState], Turn]) -> None:
        self.relay = relay
        self._take_turn = take_turn
        self._turn: Turn | None = None
        self._declined = -1

    def begin(self) -> None:
        """Forget the turn that a pause has interrupted, and send its tasks again."""
        self._turn = None
        self._declined = -1
        self.relay.send_again()

    def has_turn(self, number: int) -> bool:
        if number < FIRST_TURN:
            return False
        is_turn, _ = deal("turns", TURN_WEIGHTS, number)
        return is_turn

    def advance(self, campaign: BlockTally) -> Iterator[int]:
        """Continue the turns that are due. Yield the number of one that is to be an ordinary run."""
        while self._declined < (number := campaign.made) < campaign.limit():
            if not self.has_turn(number):
                return
            self._turn = self._turn or self._take_turn(number, *campaign.count_work(number))
            try:
                next(self._turn)
            except StopIteration as ended:
                self._turn = None
                if ended.value is not None:
                    campaign.add(ended.value)
                    continue
                self._declined = number
                yield number
            return
