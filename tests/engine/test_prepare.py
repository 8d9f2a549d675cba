"""`prepare_hunt` rejects a search that could not give a true result, before anything runs."""

from __future__ import annotations

from dataclasses import replace

import pytest

from demi.core.errors import UsageError
from demi.core.target import Scope
from demi.engine.loading.project import Project
from demi.engine.loading.settings import Configuration, Settings
from demi.engine.prepare import prepare_hunt

from .graded import TARGET

WEB_TARGETS = {
    "in process": replace(TARGET, scope=Scope(lambda config: (), lambda config, seed, runs: "")),
    "as processes": replace(TARGET, started=lambda config: None),
}
ON_CLUSTER = Settings(on="tcp://127.0.0.1:1")  # which preparing never contacts


@pytest.mark.parametrize("kind", WEB_TARGETS)
def test_a_web_application_is_refused_on_a_cluster(kind: str) -> None:
    project = Project(configuration=Configuration())
    with pytest.raises(UsageError) as refused:
        prepare_hunt(project, project.load(WEB_TARGETS[kind]), ON_CLUSTER)
    assert refused.value.where == "--on"


def test_another_target_is_accepted_on_a_cluster() -> None:
    project = Project(configuration=Configuration())
    with prepare_hunt(project, project.load(TARGET), ON_CLUSTER).subject as subject:
        assert subject.target.name == "graded"
