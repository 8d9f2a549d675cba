"""Which servers of a target are taken for workers."""

import pytest

import demi

OPERATIONS = {"add": "true {host} {value}", "read": "true {host}"}


@pytest.mark.parametrize(
    ("store", "other", "workers"),
    [
        (demi.Server("cat", files={"store.yml": "etcd: {other}:2379"}), "sleep 9", ()),
        ("cat --coordinator {other}", "sleep 9", ()),
        ("cat", "sleep --queue {store}", ("other",)),
        ("cat --notify {other}", demi.Server("sleep 9", worker=True), ("other",)),
    ],
    ids=["in a file", "in the command", "worker", "marked"],
)
def test_a_server_that_an_endpoint_calls_is_no_worker(store, other, workers):
    servers = {"store": store, "other": other}
    target = demi.replicated("guess", servers, endpoints=["store"], **OPERATIONS).target
    assert target.profile(target.defaults).steady_clients.workers == workers
