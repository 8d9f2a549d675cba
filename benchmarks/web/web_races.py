"""Planted races of a web service: how soon `demi fuzz` finds them, and whether their right forms are clean.

    python benchmarks/web/web_races.py

CPU seconds of the whole command, with the service and its database, on two workers.  With SQLite it is the
median of three seeds; beside PostgreSQL a hunt tries the same pairs of requests whatever its seed.  Of the
right forms: how often requests met, and how many races were reported.  PostgreSQL has to be installed, and
`psycopg[binary]`.
"""

from __future__ import annotations

import json
import os
import resource
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from rich.console import Console
from rich.table import Table

RACES = ("item sold twice", "lost deposit", "name registered twice", "deadlock of transfers")
SEEDS = {"SQLite": (1, 2, 3), "PostgreSQL": (1,)}
RUNS = {
    "SQLite": 500,
    "PostgreSQL": 40,
}  # of a hunt; one beside PostgreSQL is two requests in all orders
APP = Path(__file__).with_name("web_races_app.py")


def hunt(folder: Path, race: str, form: str, store: str, *options: str) -> tuple[dict, float]:
    """What a hunt says at its end, and its CPU seconds."""
    url = {"DATABASE_URL": "postgresql://ann:pw@localhost/shop"} if store == "PostgreSQL" else {}
    command = [
        sys.executable,
        "-m",
        "demi",
        "--json",
        "fuzz",
        "web_races_app:app",
        "-j",
        "2",
        *options,
    ]
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(
        command,
        cwd=folder,
        env={**os.environ, **url, "RACE": race, "FORM": form, "DEMI_STORE": "none"},
        capture_output=True,
        text=True,
        check=False,
    )
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    told = [json.loads(line) for line in done.stdout.splitlines()]
    ended = next(
        (one for one in reversed(told) if one.get("about", one["type"]) == "summary"), None
    )
    if ended is None or "runs" not in ended:
        raise SystemExit(f"{race}, {form}, {store}: {done.stdout[-600:]}{done.stderr[-600:]}")
    return ended, after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def main() -> None:
    console = Console(width=110)
    table = Table("race", "store", "found", "runs", "CPU s", "right form: requests met", "races")
    with TemporaryDirectory() as place:
        folder = Path(place)
        shutil.copy(APP, folder)
        for store in SEEDS if find_spec("psycopg") else ["SQLite"]:
            for race in RACES:
                wrong = [
                    hunt(folder, race, "wrong", store, "--seed", str(seed), "--no-minimize")
                    for seed in SEEDS[store]
                ]
                found = sum(told["violations"] > 0 for told, _ in wrong)
                runs = median(told["runs"] for told, _ in wrong)
                took = median(seconds for _, seconds in wrong)
                told, _ = hunt(folder, race, "right", store, "--seed", "1", "-n", str(RUNS[store]))
                met = told["runs"]
                if store == "PostgreSQL":
                    met = told["activity"]["happened"]["input ask"] // 2
                cells = f"{found} of {len(wrong)}", f"{runs:.0f}", f"{took:.1f}", f"{met}"
                table.add_row(race, store, *cells, f"{told['violations']}")
                console.print(race, store, *cells, told["violations"], style="dim")
    console.print(table)


if __name__ == "__main__":
    main()
