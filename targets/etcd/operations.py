"""Write and read etcd's keys through its JSON gateway."""

import json
from base64 import b64decode, b64encode
from typing import Any
from urllib.request import urlopen


def call(host: str, method: str, **request: object) -> Any:
    with urlopen(f"http://{host}:2379/v3/kv/{method}", json.dumps(request).encode()) as response:
        return json.load(response)


def encode(text: object) -> str:
    return b64encode(str(text).encode()).decode()


def write(host: str, key: str, value: int) -> None:
    call(host, "put", key=encode(key), value=encode(value))


def read(host: str, key: str, serializable: bool) -> bytes | None:
    found = call(host, "range", key=encode(key), serializable=serializable).get("kvs")
    return b64decode(found[0]["value"]) if found else None
