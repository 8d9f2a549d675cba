"""Tests for unittest. The defect: `Pool.get` checks for a connection and creates it without a lock."""

import threading
import unittest


class Pool:
    def __init__(self):
        self.made = []

    def get(self):
        if len(self.made) == 0:
            connection = object()
            self.made.append(connection)


def call_twice(function):
    threads = [threading.Thread(target=function) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


class PoolTest(unittest.TestCase):
    def test_makes_one(self):
        pool = Pool()
        call_twice(pool.get)
        self.assertEqual(len(pool.made), 1)

    def test_is_correct_with_the_gil(self):
        self.count = 0

        def add():
            count = self.count
            self.count = count + 1

        call_twice(add)
        self.assertEqual(self.count, 2)

    def test_is_correct_with_a_lock(self):
        pool, lock = Pool(), threading.Lock()

        def get():
            with lock:
                pool.get()

        call_twice(get)
        self.assertEqual(len(pool.made), 1)

    def test_fails_anyway(self):
        self.assertEqual(1, 2)

    @unittest.skip("not today")
    def test_skipped(self):
        pass
