"""Race concurrent requests against their sequential orders, whichever way the application runs.

A backend (`search.RaceBackend`) only runs requests. This package chooses the schedules (`schedules`), runs
and minimizes them (`search`, `confirm`), compares the outcomes (`comparison`), grades the differences
(`grading`, `excuses`), names their cause (`cause`), and words the finding (`checker`, `report`). `recheck`
says whether a recorded finding is still there.
"""
