"""Record the run of a target's default schedule."""

from demi.core.events import Program, number
from demi.core.target import configure
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.strategies.deviate import Deviate


def record_default_run(target):
    with Subject(target, configure(target)) as subject:
        recording = Recording(subject, False)
        profile = target.profile(subject.config)
        program = Program(number(profile.prefix))
        steps = 20 if profile.steady_clients else 3000  # The client of a workload never ends.
        outcome = execute(
            subject, Deviate(0, 1), 1, program=program, steps=steps, observer=recording
        )
        return recording.trace(outcome, 1, "deviate")
