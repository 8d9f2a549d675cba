"""Run a frequent job for a moment, then shut the scheduler down."""

import time

from apscheduler.schedulers.background import BackgroundScheduler


def job():
    pass


def main():
    scheduler = BackgroundScheduler(timezone="UTC")
    scheduler.start()
    scheduler.add_job(job, "interval", seconds=0.3)
    time.sleep(1)
    scheduler.shutdown()
