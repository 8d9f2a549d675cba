"""A lease that its clients keep alive is revoked after the leader's disk has stalled."""

import etcd_calls
from etcd_calls import call, cluster, encode

import demi

LEASE, TTL_SECONDS = 1, 15


def setup(host):
    call(host, "lease/grant", ID=LEASE, TTL=TTL_SECONDS)


def add(host, value):
    call(host, "kv/put", key=encode(value), lease=LEASE)


def read(host):
    call(host, "lease/keepalive", ID=LEASE)
    return etcd_calls.read(host)


target = demi.replicated(
    "etcd_15247", cluster(), setup=setup, add=add, read=read, faults=["slow_disk"]
)


@target.scenario
def incident(run):
    yield demi.slow_disk(run.leader())
    yield run.seconds(TTL_SECONDS, 2 * TTL_SECONDS)
    yield run.repairs()
