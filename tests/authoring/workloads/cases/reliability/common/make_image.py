"""/usr/bin/python3 -S make_image.py: writes images.tar, with this Python and sh as py:1 and py:sigint."""

import hashlib
import io
import json
import os
import re
import signal  # noqa: F401 - the image gets the modules that are loaded here
import socket  # noqa: F401
import subprocess
import sys
import tarfile


def pack(files):
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as tar:
        for name, (content, date) in files.items():
            entry = tarfile.TarInfo(name.lstrip("/"))
            entry.mode, entry.size, entry.mtime = 0o755, len(content), int(date)
            tar.addfile(entry, io.BytesIO(content))
    return data.getvalue()


paths = [sys.executable, "/bin/sh"]
paths += [
    getattr(module, key, None)
    for name, module in [*sys.modules.items()]
    if name != "__main__"
    for key in ("__file__", "__cached__")
]
paths += re.findall(r"(/\S+) \(0x", subprocess.check_output(["ldd", *paths[:2]], text=True))
layer = pack(
    {
        "tmp/.keep": (b"", 0),
        **{
            one: (open(one, "rb").read(), os.path.getmtime(one))
            for one in paths
            if one and os.path.isfile(one)
        },
    }
)
files, listed = {"layer.tar": (layer, 0)}, []
for tag, more in {"1": {}, "sigint": {"StopSignal": "SIGINT"}}.items():
    config = {
        "config": {"WorkingDir": "/app", **more},
        "rootfs": {"diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]},
    }
    files[f"{tag}.json"] = json.dumps(config).encode(), 0
    listed.append({"Config": f"{tag}.json", "RepoTags": [f"py:{tag}"], "Layers": ["layer.tar"]})
open("images.tar", "wb").write(pack({**files, "manifest.json": (json.dumps(listed).encode(), 0)}))
