"""Return a deployment to the moment after its start, without starting its programs again."""

from __future__ import annotations

from demi.core.world import batched_steps
from demi.interpose.processes.checkpoints.branching import BranchingWorld, memory_limit
from demi.interpose.processes.checkpoints.cluster import ClusterCheckpoint
from demi.interpose.processes.checkpoints.errors import CheckpointError
from demi.scheduler.session import Session


class StartCheckpoint:
    """A checkpoint of a deployment's processes just after start-up, which avoids full restarts. It stays
    empty if checkpointing is unsupported or needs too much memory.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._mark = session.mark()
        self._checkpoint: ClusterCheckpoint | None = None

    def take(self) -> bool:
        """Take the checkpoint if that is possible. Return False if the attempt has ended the processes."""
        world: object = self._session.world
        if type(world) is not BranchingWorld or not memory_limit():
            return True
        try:
            checkpoint = ClusterCheckpoint(world.unwrap())
        except CheckpointError, OSError:
            return True
        if checkpoint.size > memory_limit():
            return True
        self._checkpoint = checkpoint
        try:
            with world.batch():
                checkpoint.freeze(None)
        except CheckpointError, OSError:
            self.close()
        return self.restore()

    def restore(self) -> bool:
        """Return to the checkpoint. False means that there is none, so the system must be started."""
        if self._checkpoint is None:
            return False
        try:
            with batched_steps(self._session.world):
                self._session.back(self._mark, self._checkpoint.restore)
        except CheckpointError, OSError:
            self.close()
        return self._checkpoint is not None

    def close(self) -> None:
        """End the stopped copies of the processes."""
        if self._checkpoint is not None:
            self._checkpoint.close()
        self._checkpoint = None
