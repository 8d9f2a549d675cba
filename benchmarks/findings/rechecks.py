"""Count the answers of `demi again` for twelve findings, after edits, partial fixes and fixes.

    python benchmarks/findings/rechecks.py RELEASES WORK [SUBJECT ...] --seed 62000

Ten are of real systems. Two are planted in small stores, with partial fixes that only a power loss exposes.
`subjects.py` lists the findings and their edits, and `known_bugs.py` describes the steps and the releases.
An edit that fixes nothing changes the logging, names or timers. `--steps find edits` tries only those.
"""

from __future__ import annotations

from collections import Counter
from statistics import median

from known_bugs import run_trials
from subjects import RECHECKS


def main() -> None:
    rows = run_trials(RECHECKS, __doc__)
    for step in "edits", "partial", "fixed":
        if same := [row for row in rows if row.step == step]:
            answers = Counter(row.result for row in same).most_common()
            counts = ", ".join(f"{count} {answer}" for answer, count in answers)
            print(f"{step}: {counts}; {median(row.seconds for row in same)} CPU s in the median")


if __name__ == "__main__":
    main()
