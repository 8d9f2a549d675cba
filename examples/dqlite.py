"""Three dqlite servers as a key-value store. Needs dqlite-demo, from Debian's go-dqlite."""

from urllib.request import Request, urlopen

import demi


def ask(host, key, method, body=None):
    text = urlopen(Request(f"http://{host}:8000/{key}", body, method=method)).read().decode()
    if text.startswith("Error") and "no rows" not in text:
        raise RuntimeError(text)
    return None if "no rows" in text else text


START = "dqlite-demo --dir data --api {NODE}:8000 --db {NODE}:9000"
servers = {
    name: START.replace("NODE", name) + " --join {n1}:9000" * (name != "n1")
    for name in ("n1", "n2", "n3")
}
target = demi.replicated(
    "dqlite",
    servers,
    write=lambda host, key, value: ask(host, key, "PUT", str(value).encode()),
    read=lambda host, key: ask(host, key, "GET"),
)
