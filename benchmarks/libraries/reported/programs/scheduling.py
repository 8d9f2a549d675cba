"""Run a frequent job for a moment, then shut the scheduler down."""

import collections.abc
import time

# The affected release is older than Python 3.10, which removed these aliases.
vars(collections).update({name: getattr(collections.abc, name) for name in collections.abc.__all__})

from apscheduler.schedulers.background import BackgroundScheduler  # noqa: E402


def job():
    pass


def main():
    scheduler = BackgroundScheduler(timezone="UTC")
    scheduler.start()
    scheduler.add_job(job, "interval", seconds=0.3)
    time.sleep(1)
    scheduler.shutdown()
