"""LMDB, with its syncs switched off unless it is `fixed`."""

import os
import sys

import lmdb
from base import serve

db = lmdb.open("data", sync="fixed" in sys.argv, metasync="fixed" in sys.argv)
os.sync()


def add(value):
    with db.begin(write=True) as change:
        change.put(value.encode(), b"")


def read():
    with db.begin() as view:
        return [key.decode() for key, _ in view.cursor()]


serve(add=add, read=read)
