"""Pass the report of a test runner to the `demi races` that has started it, which alone judges and prints."""

from __future__ import annotations

import os
from pathlib import Path

import msgspec

from demi.webapp.scenes.messages import SceneReport

VARIABLE = "DEMI_RACES_REPORTS"
"""Names the folder into which each runner below `demi races` writes its report."""


class RunnerReport(msgspec.Struct):
    """What a test runner has raced, and the options of its own command line that concern the report."""

    report: SceneReport
    is_verbose: bool = False
    writes_baseline: bool = False
    out: str | None = None
    strict: bool | None = None
    profile: str = ""


def has_receiver() -> bool:
    """Return whether `demi races` waits for the report. Tests in a container lack its folder."""
    return os.path.isdir(os.environ.get(VARIABLE, ""))


def seconds_spent() -> float:
    """Return for how long the earlier runners of the same command have raced."""
    earlier = receive(Path(os.environ[VARIABLE])) if has_receiver() else None
    return earlier.report.seconds if earlier else 0.0


def hand_over(report: RunnerReport) -> bool:
    """Leave a report for `demi races`. Return False if the runner has to print it itself."""
    if not has_receiver():
        return False
    folder = Path(os.environ[VARIABLE])
    path = folder / f"{len([*folder.iterdir()]):06}-{os.getpid()}"
    try:
        path.write_bytes(msgspec.msgpack.encode(report))
        os.replace(path, path.with_suffix(".report"))
    except OSError:
        return False
    return True


def receive(folder: Path) -> RunnerReport | None:
    """Return the sum of the reports in a folder, with the options of the first, or None if it has none."""
    reports = [
        msgspec.msgpack.decode(file.read_bytes(), type=RunnerReport)
        for file in sorted(folder.glob("*.report"))
    ]
    for other in reports[1:]:
        reports[0].report.add(other.report)
    return reports[0] if reports else None
