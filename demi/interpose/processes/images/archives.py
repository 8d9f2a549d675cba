"""Find images in the archives of `docker save` and `podman save`, and in OCI layouts.

Nothing is downloaded. Sources: the OCI Image Format Specification, and Docker's Image Specification 1.2.
"""

from __future__ import annotations

import gzip
import hashlib
import json
import os
import platform
import re
import shlex
import shutil
import tarfile
import zlib
from collections.abc import Iterator, Sequence
from compression import zstd
from contextlib import contextmanager
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import IO, Any, cast

import msgspec

from demi.core.errors import TargetError
from demi.linux.paths import link_target, resolve_links

ARCHITECTURE = "arm64" if platform.machine() in ("aarch64", "arm64") else "amd64"
_DOCUMENT_BYTES_MAX = 16 << 20
_NESTING_MAX = 4
_NAME_KEYS = "io.containerd.image.name", "org.opencontainers.image.ref.name"
_DEFAULT_HOST = re.compile(r"^((index\.)?docker\.io/|localhost/)?(library/)?")
_DAMAGE = OSError, ValueError, LookupError, TypeError, AttributeError, EOFError, OverflowError
_FORMAT_ERRORS = tarfile.TarError, zlib.error, zstd.ZstdError, msgspec.MsgspecError, RecursionError


class Settings(msgspec.Struct, frozen=True, rename="pascal"):
    """How an image wants to be run."""

    entrypoint: tuple[str, ...] | None = None
    cmd: tuple[str, ...] | None = None
    env: tuple[str, ...] | None = None
    user: str | None = None
    working_dir: str | None = None
    volumes: dict[str, Any] | None = None
    healthcheck: dict[str, Any] | None = None
    stop_signal: str | None = None


@dataclass(frozen=True, slots=True)
class Image:
    """An image in an archive or a layout."""

    archive: Archive
    names: tuple[str, ...]
    platform: str
    settings: Settings
    layers: tuple[tuple[str, str], ...]
    """The name of each layer in the archive, with the digest of its uncompressed content."""

    @property
    def identity(self) -> str:
        """A digest of its files and settings, which no change of format, compression or tag affects."""
        settings = [value or None for value in msgspec.structs.astuple(self.settings)]
        facts = json.dumps([[digest for _, digest in self.layers], settings], sort_keys=True)
        return hashlib.sha256(facts.encode()).hexdigest()


def decompressed(file: IO[bytes]) -> IO[bytes]:
    """Return a reader of a file's content, whether that is plain, gzip or zstd."""
    magic = file.read(4)
    file.seek(0)
    if magic.startswith(b"\x1f\x8b"):
        return cast(IO[bytes], gzip.GzipFile(fileobj=file, mode="rb"))
    if magic != b"\x28\xb5\x2f\xfd":
        return file
    return cast(IO[bytes], zstd.ZstdFile(file))


@contextmanager
def reporting_damage(path: Path) -> Iterator[None]:
    """Turn what goes wrong while an archive is read into a TargetError."""
    try:
        yield
    except (*_DAMAGE, *_FORMAT_ERRORS) as error:
        cause = f"it lacks {error}" if isinstance(error, KeyError) else str(error)
        raise TargetError(
            f"cannot read the images in {path.name}: {cause}"[:400],
            remedy="write it again with `docker save`, `podman save` or `skopeo copy`",
        ) from None


class Archive:
    """A tar file or a folder with images. Its methods are to be called inside `reporting_damage`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._members: dict[str, tarfile.TarInfo] = {}
        if not path.is_dir():
            with self._open_tar() as tar:
                self._members = {os.path.normpath(f"/./{member.name}"): member for member in tar}

    @contextmanager
    def _open_tar(self) -> Iterator[tarfile.TarFile]:
        with (
            self.path.open("rb") as file,
            tarfile.open(fileobj=decompressed(file), mode="r:") as tar,
        ):
            yield tar

    def _target_of(self, name: str) -> str:
        if (member := self._members.get(name)) is None:
            return link_target(f"{self.path}{name}")
        return f"/{member.linkname}" if member.islnk() else member.linkname

    def size_of(self, name: str) -> int | None:
        """Return the size of a regular file in it, or None if there is none."""
        name = resolve_links(name, self._target_of)
        if (member := self._members.get(name)) is not None:
            return member.size if member.isreg() else None
        return os.path.getsize(path) if os.path.isfile(path := f"{self.path}{name}") else None

    @contextmanager
    def open(self, name: str) -> Iterator[IO[bytes]]:
        """Open a file in it. No name and no link leads out of it."""
        if self.size_of(name) is None:
            raise KeyError(name)
        name = resolve_links(name, self._target_of)
        if name in self._members:
            with self._open_tar() as tar:
                yield cast(IO[bytes], tar.extractfile(self._members[name]))
        else:
            with open(f"{self.path}{name}", "rb") as file:
                yield file

    def _read(self, name: str) -> Any:
        """Return a JSON document, after checking the digest that its name may contain."""
        with self.open(name) as file:
            data = file.read(_DOCUMENT_BYTES_MAX)
        named = re.search(r"\b([0-9a-f]{64})(\.json)?$", name)
        if named and hashlib.sha256(data).hexdigest() != named[1]:
            raise ValueError(f"{name} has a wrong digest")
        return json.loads(data)

    def list_images(self) -> Iterator[Image]:
        """Yield its images. A recent Docker lists each in both formats."""
        has_index = self.size_of("index.json") is not None
        if not has_index or self.size_of("manifest.json") is not None:
            for entry in self._read("manifest.json") or ():
                yield self._image(
                    entry.get("RepoTags") or (), entry["Config"], entry["Layers"] or ()
                )
        if has_index:
            yield from self._in_index(self._read("index.json"), (), _NESTING_MAX)

    def _in_index(self, index: Any, names: tuple[str, ...], depth: int) -> Iterator[Image]:
        for entry in index["manifests"] or ():
            notes = entry.get("annotations") or {}
            own = (
                *names,
                *[notes[key] for key in _NAME_KEYS if key in notes][:1],
                f"@{entry['digest']}",
            )
            if self.size_of(_blob(entry)) is None:  # Other platforms are listed, but often absent.
                continue
            manifest = self._read(_blob(entry))
            if "manifests" in manifest and depth:
                yield from self._in_index(manifest, own, depth - 1)
            elif "image" in manifest["config"].get("mediaType", "image"):  # not a signature
                yield self._image(
                    own, _blob(manifest["config"]), [*map(_blob, manifest["layers"] or ())]
                )

    def _image(self, names: Sequence[str], config_name: str, layers: Sequence[str]) -> Image:
        config = self._read(config_name)
        digests = config["rootfs"].get("diff_ids") or ()
        if len(digests) != len(layers):
            raise ValueError(f"{config_name} has {len(digests)} digests for {len(layers)} layers")
        return Image(
            self,
            tuple(map(short_name, names)),
            f"{config.get('os') or 'linux'}/{config.get('architecture') or ARCHITECTURE}",
            msgspec.convert(config.get("config") or {}, Settings),
            tuple(zip(map(str, layers), map(str, digests), strict=True)),
        )


def _blob(descriptor: Any) -> str:
    return f"blobs/{descriptor['digest'].replace(':', '/')}"


def short_name(name: str) -> str:
    """Return a name with its tag and without the default registry, or `@DIGEST` if it has one."""
    if "@" in name:
        return name[name.index("@") :]
    name = _DEFAULT_HOST.sub("", name)
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def images_in(path: Path) -> tuple[Image, ...]:
    """Return the images of an archive or a layout, or none if it does not exist. Raises TargetError."""
    if not (path.is_file() or path.is_dir()):
        return ()
    with reporting_damage(path):
        status = (path / "index.json" if (path / "index.json").exists() else path).stat()
        return _images_in(path.resolve(), (status.st_ctime_ns, status.st_size))


@lru_cache(32)
def _images_in(path: Path, version: object) -> tuple[Image, ...]:
    return tuple(Archive(path).list_images())


def find_image(name: str, archives: Sequence[Path], wanted: Sequence[str] = ()) -> Image:
    """Return the image of this name for this processor. Raises TargetError.

    `wanted` has the names of all images that the archives should hold, for the remedy.
    """
    images = [image for path in archives for image in images_in(path)]
    found = [image for image in images if short_name(name) in image.names]
    if "@" in name and not found:  # An older archive knows no digest of a registry.
        tag = short_name(name.partition("@")[0])
        knows_digests = {one.archive for one in images if any("@" in other for other in one.names)}
        found = [one for one in images if tag in one.names and one.archive not in knows_digests]
    for image in found:
        if image.platform == f"linux/{ARCHITECTURE}":
            return image
    if found:
        raise TargetError(
            f"{name} is an image for {found[0].platform}, but this machine is linux/{ARCHITECTURE}",
            remedy=f"pull or build it with --platform linux/{ARCHITECTURE}, and save it again",
        )
    places = [os.path.relpath(path) for path in archives] or ["images.tar"]
    known = [*dict.fromkeys(one for image in images for one in image.names if one[0] != "@")]
    what = f"the image {name} is not in {', '.join(places)}"
    if known:
        what += f", which has {', '.join(known)}"
    command = saving_command([*(wanted or known), name], places[0])
    raise TargetError(what, remedy=f"save it: {command}")


def saving_command(names: Sequence[str], archive: str) -> str:
    """Return the command that saves images, for the first of Docker, Podman and skopeo that is installed."""
    names = [*dict.fromkeys(names)]
    tool = next(filter(shutil.which, ("docker", "podman", "skopeo")), "docker")
    if tool == "skopeo" or os.path.isdir(archive):  # Only a folder takes several images from it.
        copies = (["skopeo", "copy", f"docker://{name}", f"oci:{archive}:{name}"] for name in names)
        return " && ".join(map(shlex.join, copies))
    options = ["-m", "-o"] if tool == "podman" else ["-o"]
    return shlex.join([tool, "save", *options, archive, *names])
