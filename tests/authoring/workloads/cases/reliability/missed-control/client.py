"""A client whose reads come from its own cache."""

import base

cache = []


def add(host, value):
    base.add(host, value)
    cache.append(value)


def read():
    return cache
