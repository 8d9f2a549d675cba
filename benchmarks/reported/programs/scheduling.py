"""Run a frequent job for a moment, then shut the scheduler down."""

import collections.abc
import time

# The affected release is older than Python 3.10, which removed these aliases.
vars(collections).update(
    MutableMapping=collections.abc.MutableMapping, Iterable=collections.abc.Iterable
)

from apscheduler.schedulers.background import BackgroundScheduler  # noqa: E402


def job():
    pass


def main():
    scheduler = BackgroundScheduler(timezone="UTC")
    scheduler.start()
    scheduler.add_job(job, "interval", seconds=0.3)
    time.sleep(1)
    scheduler.shutdown()
