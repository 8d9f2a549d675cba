"""Write images.tar as `docker save` would, from installed programs, to try images without Docker.

python make_image.py NAME PROGRAM...
"""

import hashlib
import io
import json
import re
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path


def pack(files):
    """Return a tar file. Bytes are the content of a file, a string is a link, and None a folder."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as tar:
        for name, content in files.items():
            entry, is_file = tarfile.TarInfo(name), isinstance(content, bytes)
            entry.mode, entry.size = 0o755, len(content) if is_file else 0
            if not is_file:
                entry.type = tarfile.SYMTYPE if content else tarfile.DIRTYPE
                entry.linkname = content or ""
            tar.addfile(entry, io.BytesIO(content) if is_file else None)
    return data.getvalue()


def files_of(*programs):
    """Return installed programs and their libraries, by their paths in an image."""
    paths = {f"bin/{Path(name).name}": shutil.which(name) for name in programs}
    needed = subprocess.run(["ldd", *paths.values()], capture_output=True, text=True, check=False)
    for path in re.findall(r"(/\S+) \(0x", needed.stdout):
        # An image has no ld.so.cache, so its loader finds libraries only in the usual folders.
        is_usual = path.startswith(("/lib", "/usr/lib"))
        paths[path[1:] if is_usual else f"lib/{Path(path).name}"] = path
    return {name: Path(path).read_bytes() for name, path in paths.items()}


def archive_of(name, layers, architecture="", **settings):
    """Return the files of an archive with one image."""
    named = {hashlib.sha256(layer).hexdigest(): layer for layer in layers}
    digests = {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in named]}
    config = json.dumps({"architecture": architecture, "config": settings, "rootfs": digests})
    config_name = f"{hashlib.sha256(config.encode()).hexdigest()}.json"
    manifest = json.dumps([{"Config": config_name, "RepoTags": [name], "Layers": [*named]}])
    return {**named, config_name: config.encode(), "manifest.json": manifest.encode()}


if __name__ == "__main__":
    layer = pack(files_of("sh", *sys.argv[2:]))
    Path("images.tar").write_bytes(pack(archive_of(sys.argv[1], [layer], Cmd=sys.argv[2:3])))
