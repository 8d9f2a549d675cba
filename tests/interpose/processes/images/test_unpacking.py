"""Archives and layouts are read, checked, and unpacked into the cache and nowhere else."""

import gzip
import hashlib
import io
import json
import os
import sys
import tarfile
from compression import zstd
from pathlib import Path
from subprocess import PIPE, Popen

import pytest

import demi
from demi.interpose.processes.images import archives, layers
from demi.interpose.processes.images import cache as image_cache

from .conftest import archive_of, pack

pytestmark = pytest.mark.needs("ptrace")


@pytest.fixture
def find(tmp_path):
    def write_and_find(archive, name="app"):
        path = tmp_path / f"{len(os.listdir(tmp_path))}.tar"
        path.write_bytes(archive if isinstance(archive, bytes) else pack(archive))
        return archives.find_image(name, [path])

    return write_and_find


@pytest.fixture
def unpack(find):
    def of_layers(*contents):
        packed = [one if isinstance(one, bytes) else pack(one) for one in contents]
        return Path(image_cache.unpacked(find(archive_of("app", packed))))

    return of_layers


def as_layout(archive, compress):
    files = {}

    def blob(data):
        data = data if isinstance(data, bytes) else json.dumps(data).encode()
        files[f"blobs/sha256/{(digest := hashlib.sha256(data).hexdigest())}"] = data
        return {"digest": f"sha256:{digest}"}

    (entry,) = json.loads(archive["manifest.json"])
    manifest = blob(
        {
            "config": blob(archive[entry["Config"]]),
            "layers": [blob(compress(archive[one])) for one in entry["Layers"]],
        }
    )
    platforms = blob({"manifests": [{"digest": "sha256:absent"}, manifest]})
    named = {
        **platforms,
        "annotations": {"io.containerd.image.name": "docker.io/library/app:latest"},
    }
    return {**files, "index.json": json.dumps({"manifests": [named]}).encode()}


@pytest.mark.parametrize("compress", [bytes, gzip.compress, zstd.compress])
def test_every_format_gives_the_same_image(find, compress, tmp_path):
    old = archive_of("app", [pack({"a": b"text"})], Cmd=["a"])
    for name, data in as_layout(old, compress).items():
        (tmp_path / "layout" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "layout" / name).write_bytes(data)
    images = [
        find(compress(pack(as_layout(old, compress)))),
        archives.find_image("app", [tmp_path / "layout"]),
        find(old),
    ]
    assert len({image.identity for image in images}) == 1
    assert Path(image_cache.unpacked(images[0]), "a").read_text() == "text"
    assert find(archive_of("app", [pack({"a": b"text"})], Cmd=["b"])).identity != images[0].identity


def test_whiteouts_hide_only_lower_layers(unpack):
    lower = {
        "x/gone": b"",
        "x/kept": b"",
        "x/opaque/old": b"",
        "x/opaque/in/old": b"",
        "x/was/file": b"",
    }
    upper = {"x/.wh.gone": b"", "x/opaque/in/new": b"", "x/opaque/.wh..wh..opq": b"", "x/was": b""}
    root = unpack(lower, upper) / "x"
    assert {str(path.relative_to(root)) for path in root.rglob("*") if path.is_file()} == {
        "kept",
        "opaque/in/new",
        "was",
    }


def test_a_layer_may_lack_its_padding(unpack):
    assert (unpack(pack({"a": b"text"})[:516]) / "a").read_text() == "text"


def test_no_name_or_link_leads_out_of_the_image(unpack, tmp_path):
    (outside := tmp_path / "outside").mkdir()
    (outside / "file").write_text("mine")
    before = (outside / "file").stat(), outside.stat()
    up = "../../../../../outside"  # from the root in the cache
    links = {
        "absolute": str(outside),
        "relative": up,
        "last": f"{outside}/file",
        "etc": str(outside),
    }
    writes = {f"{folder}/new": b"" for folder in ("absolute", "relative", up, outside)}
    root = unpack(
        links,
        {
            **writes,
            "last": b"theirs",
            "absolute/.wh.file": b"",
            "relative/.wh..wh..opq": b"",
            ".wh...": b"",
        },
    )
    assert Path(f"{root}{outside}/new").exists() and (root / up).resolve() == outside
    link, data = tarfile.TarInfo("hard"), io.BytesIO()
    link.type, link.linkname = tarfile.LNKTYPE, "absolute/file"
    with tarfile.open(fileobj=data, mode="w") as tar:
        tar.addfile(link)
    with pytest.raises(demi.TargetError, match="not in the image"):
        unpack(links, data.getvalue())
    assert ((outside / "file").stat(), outside.stat()) == before and os.listdir(outside) == ["file"]


GOOD = pack(archive_of("app", [pack({"a": b"text"})], Cmd=["serve"]))


@pytest.mark.parametrize(
    ("archive", "cause"),
    [
        (b"", "empty file"),
        (b"\x28\xb5\x2f\xfd" + b"\xff" * 99, "Unable to decompress Zstandard data"),
        (GOOD[:2000], "unexpected end"),
        (gzip.compress(GOOD)[:200], "ended before"),
        (GOOD.replace(b"text", b"test"), "layer 1 has a wrong digest"),
        (GOOD.replace(b"serve", b"crash"), "json has a wrong digest"),
        (pack({"bin/sh": b""}), "lacks 'manifest.json'"),
        (pack({"manifest.json": b"[1]"}), "cannot read"),
        (pack(archive_of("app", [], "s390x")), "an image for linux/s390x"),
        (pack(archive_of("other", [])), r"has other:latest \(save it: .*app"),
    ],
    ids=lambda value: "" if isinstance(value, bytes) else value,
)
def test_a_bad_archive_is_refused_with_its_cause(find, archive, cause, cache):
    with pytest.raises(demi.TargetError, match=cause):
        image_cache.unpacked(find(archive))
    assert not [*cache.glob("*/root")]


def test_an_interrupted_unpacking_is_not_used(unpack, monkeypatch, cache):
    with monkeypatch.context() as killed:
        killed.setattr(layers.Tree, "set_dates", sys.exit)
        killed.setattr(image_cache, "remove_tree", print)
        with pytest.raises(SystemExit):
            unpack({"a": b"text"})
    (left,) = cache.glob("*/root/a")
    left.write_text("half")
    assert (unpack({"a": b"text"}) / "a").read_text() == "text" and not left.exists()


@pytest.mark.slow
def test_commands_that_share_the_cache_unpack_an_image_once(tmp_path, cache):
    files = {f"file{number}": b"text" for number in range(300)}
    (archive := tmp_path / "images.tar").write_bytes(pack(archive_of("app", [pack(files)])))
    script = f"""if True:
        import os, pathlib
        from demi.interpose.processes.images import archives, cache
        image = archives.find_image("app", [pathlib.Path({str(archive)!r})])
        add = cache._add
        cache._add = lambda *given: (print("unpacks"), add(*given))
        input("ready\\n")
        print(len([name for name in os.listdir(cache.unpacked(image)) if "file" in name]))
    """
    command = [sys.executable, "-c", script]
    both = [Popen(command, stdin=PIPE, stdout=PIPE, text=True) for _ in range(2)]
    assert [one.stdout.readline() for one in both] == ["ready\n"] * 2
    for one in both:
        print(file=one.stdin, flush=True)
    assert sorted(one.communicate()[0] for one in both) == ["300\n", "unpacks\n300\n"]
    assert len([*cache.glob("*/root")]) == 1


def test_the_cache_keeps_its_limit_but_no_image_in_use_is_removed(unpack, find, monkeypatch):
    monkeypatch.setenv(image_cache.SIZE_VARIABLE, "1")
    used, idle = unpack({"a": bytes(600_000)}), unpack({"b": bytes(600_000)})
    os.close(image_cache._locks.pop(idle.parent))
    unpack({"c": bytes(600_000)})
    assert used.exists() and not idle.exists()
    large = as_layout(archive_of("app", [pack({"a": bytes(2 << 20)})]), gzip.compress)
    with pytest.raises(demi.TargetError, match="larger than the cache of 1 MB"):
        image_cache.unpacked(find(large))
