"""The public API for packages that extend demi through entry points. It is as stable as `demi.__all__`.

| group | what it names |
|---|---|
| `demi.targets` | a `demi.Target`, or what `demi.actors(...)` and its kin return |
| `demi.strategies` | a function `(profile, depth) -> Strategy` |
| `demi.pipelines` | a `Pipeline`, whose passes are functions `(Problem, Failing) -> Failing` |
| `demi.exporters` | an `ExportFormat`, which writes a `Source` |
| `demi.importers` | an `ImportFormat`, which reads a text as an `ImportedRecording` of `SeenMessage` |

A package's own tests call the check of its kind in `demi.conformance`.
"""

from demi.core.events import Event
from demi.core.world import Step, World
from demi.export.registry import Format as ExportFormat
from demi.export.steps import Source
from demi.importers.recording import ImportedRecording, SeenMessage
from demi.importers.registry import ImportFormat
from demi.minimizer.model import ShorterRun as Failing
from demi.minimizer.pipelines.default import Pipeline
from demi.minimizer.problem import Problem
from demi.scheduler.strategies.base import Strategy

__all__ = [
    "Event",
    "ExportFormat",
    "Failing",
    "ImportFormat",
    "ImportedRecording",
    "Pipeline",
    "Problem",
    "SeenMessage",
    "Source",
    "Step",
    "Strategy",
    "World",
]
