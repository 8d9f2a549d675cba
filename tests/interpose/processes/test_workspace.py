"""Each worker that `-j` accepts gets a folder for its runs."""

import fcntl
import tempfile
from contextlib import ExitStack

import pytest

from demi.core.errors import TargetError
from demi.engine.loading.settings import WORKERS_MAX
from demi.interpose.processes.programs import workspace

pytestmark = pytest.mark.needs("ptrace")


def test_the_last_worker_gets_a_folder_whose_name_is_as_long_as_the_first(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    folder = workspace.own_folder(str(tmp_path))
    with ExitStack() as held:
        for name in workspace.PLACES[:WORKERS_MAX]:
            fcntl.flock(held.enter_context((folder / f"{name}.lock").open("w")), fcntl.LOCK_EX)
        own = workspace.Workspace()
        own.close()
        assert len(own.path.name) == len(workspace.PLACES[0])

        monkeypatch.setattr(workspace, "PLACES", workspace.PLACES[:WORKERS_MAX])
        with pytest.raises(TargetError, match="are in use"):
            workspace.Workspace()
