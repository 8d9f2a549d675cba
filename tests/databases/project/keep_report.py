"""Write what a session has raced and skipped into `report.json`, as data."""

import json
from pathlib import Path

from demi.webapp.scenes.session import RaceSession

real_take_report = RaceSession.take_report
raced, skips = [], []


def take_report(session):
    report = real_take_report(session)
    raced.extend(report.raced)
    skips.extend((skip.operation, skip.reason) for skip in report.skips)
    Path("report.json").write_text(json.dumps([raced, skips]))
    return report


RaceSession.take_report = take_report
