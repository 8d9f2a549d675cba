"""What images cost: unpacking one, and runs from one beside those of the same installed programs.

    python benchmarks/cost/images.py --unpack 200 2000
    python benchmarks/cost/images.py --runs 3

`--unpack` takes megabytes. Each image has one uncompressed layer, in files of 50 kB. `--runs` makes that many
runs of three etcd servers in each form, in alternation, and needs `etcd`.
"""

import argparse
import contextlib
import hashlib
import io
import json
import os
import runpy
import subprocess
import sys
import tarfile
import tempfile
from collections import Counter
from pathlib import Path

import clusters

MAKER = runpy.run_path(str(Path(__file__).parents[2] / "examples" / "make_image.py"))
FILE_BYTES = 50_000
UNPACK = """
import time, pathlib
from demi.interpose.processes.images import archives, cache
began = time.process_time()
cache.unpacked(archives.find_image("large", [pathlib.Path(".")]))
peak = int(pathlib.Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0])
print(f"{time.process_time() - began:.1f} CPU s, at most {peak >> 10} MB of memory")
"""
TARGETS = """
import dataclasses, demi
from demi.targets.etcd import NODES, operations

def make(image):
    servers = {name: dataclasses.replace(one, image=image) for name, one in NODES.items()}
    given = {"write": operations.write, "read": operations.read}
    return demi.replicated("etcd", servers, **given, settings={"serializable": False}, steps=2000)

installed, image = make(""), make("etcd")
"""


def unpack(megabytes: int) -> None:
    with tarfile.open("layer.tar", "w") as layer:
        for number in range(megabytes * 10**6 // FILE_BYTES):
            entry = tarfile.TarInfo(f"{number // 100}/{number}")
            entry.size = FILE_BYTES
            layer.addfile(entry, io.BytesIO(b"x" * FILE_BYTES))
    with open("layer.tar", "rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    Path("config").write_text(json.dumps({"rootfs": {"diff_ids": [f"sha256:{digest}"]}}))
    manifest = [{"Config": "config", "RepoTags": ["large"], "Layers": ["layer.tar"]}]
    Path("manifest.json").write_text(json.dumps(manifest))
    print(f"{megabytes} MB: ", end="", flush=True)
    subprocess.run([sys.executable, "-c", UNPACK], check=True)


def compare_runs(runs: int) -> None:
    layer = MAKER["pack"](MAKER["files_of"]("etcd"))
    Path("images.tar").write_bytes(MAKER["pack"](MAKER["archive_of"]("etcd", [layer])))
    Path("both.py").write_text(TARGETS)
    clusters.adopt_orphans()
    clusters.adopt_restored_processes()
    totals = {"installed": Counter(), "image": Counter()}
    for seed in range(1, runs + 1):
        for form, sums in totals.items():
            sums.update(clusters.measure(f"both.py:{form}", seed, 1)[0])
    for form, sums in totals.items():
        print(form, *(f"{name}: {show(sums)}" for name, show in clusters.COLUMNS.items()), sep="; ")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--unpack", type=int, nargs="*", default=[])
    parser.add_argument("--runs", type=int, default=0)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        os.environ["XDG_CACHE_HOME"] = folder
        for size in options.unpack:
            unpack(size)
        if options.runs:
            compare_runs(options.runs)
