"""Run the scheduler of a test session as a process of its own, and start that process."""

from __future__ import annotations

import subprocess
import sys
import traceback
from contextlib import closing, suppress
from pathlib import Path

import msgspec

from demi.core.errors import DemiError, EnvironmentFailure
from demi.webapp.scenes.messages import (
    Channel,
    RaceOptions,
    SceneOffer,
    SceneReport,
    Skip,
)

_PACKAGE_FOLDER = Path(__file__).parents[3]
_MAIN = (
    f"import sys; sys.path.append(sys.argv[1]); from {__name__} import serve; serve(*sys.argv[2:])"
)


class SchedulerProcess:
    """The child process that races the requests which the test process captures.

    It ends, and removes its database copies, when `channel` is closed or the test process dies.
    """

    def __init__(self, options: RaceOptions) -> None:
        """Start the scheduler in a new interpreter, connected to this process by `channel`.

        Raises EnvironmentFailure.
        """
        try:
            self._start(options)
        except OSError as error:
            raise EnvironmentFailure.from_os_error("start its scheduling process", error) from None

    def _start(self, options: RaceOptions) -> None:
        self.channel, theirs = Channel.pair()
        arguments = [
            str(_PACKAGE_FOLDER),
            str(theirs.fileno()),
            msgspec.json.encode(options).decode(),
        ]
        self._process = subprocess.Popen(
            [sys.executable, "-P", "-c", _MAIN, *arguments],
            cwd=options.root,
            pass_fds=[theirs.fileno()],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
        )
        theirs.close()

    def close(self) -> None:
        """End the process, and wait until it has removed its copies."""
        self.channel.hang_up()
        self._process.wait()


def serve(descriptor: str, options_json: str) -> None:
    """Race each scene that the test process offers."""
    from demi.webapp.scenes.racer import Racer
    from demi.webapp.scenes.scene import Copies, Scene

    channel = Channel(int(descriptor))
    racer = Racer(msgspec.json.decode(options_json, type=RaceOptions))

    def race(offer: SceneOffer, fork: Channel, report: SceneReport) -> None:
        with racer.time.running(report), closing(Scene(offer, fork, copies)) as scene:
            try:
                racer.race(scene, report)
            finally:
                report.runs = scene.runs

    with suppress(KeyboardInterrupt, BrokenPipeError), closing(Copies()) as copies:
        while isinstance(offer := channel.receive(), SceneOffer):
            report = SceneReport()
            reason = ""
            is_failure = False
            try:
                with closing(Channel(channel.descriptors[0])) as fork:
                    if racer.has_time_for(offer.observed, report):
                        race(offer, fork, report)
                    else:
                        fork.hang_up()
            except DemiError as error:
                reason = str(error)
            except Exception as error:  # One scene must not end the session.
                frame = traceback.extract_tb(error.__traceback__)[-1]
                reason = f"demi failed with {error!r} at {Path(frame.filename).name}:{frame.lineno}"
                is_failure = True
            if reason:
                operation = offer.observed.request.operation
                report.skips.add(
                    Skip(reason, operation, bool(report.raced) or is_failure, is_failure)
                )
            channel.send(report)
