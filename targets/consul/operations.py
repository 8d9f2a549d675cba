"""Write and read Consul's keys over HTTP."""

from urllib.error import HTTPError
from urllib.request import Request, urlopen


def write(host: str, key: str, value: int) -> None:
    request = Request(f"http://{host}:8500/v1/kv/{key}", str(value).encode(), method="PUT")
    with urlopen(request) as response:
        if response.read().strip() != b"true":
            raise RuntimeError("the write was not confirmed")


def read_key(host: str, key: str, read: str) -> bytes | None:
    """Read a key in the consistency mode that the setting `read` names."""
    try:
        with urlopen(f"http://{host}:8500/v1/kv/{key}?raw&{read}") as response:
            return bytes(response.read())
    except HTTPError as error:
        if error.code != 404:
            raise
    return None
