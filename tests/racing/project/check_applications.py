"""One test for each application, which pytest and Django's runner can both run."""

import unittest

from app import app


class Applications(unittest.TestCase):
    def send(self, name):
        assert app.test_client().post(f"/{name}").status_code < 400


for name in app.view_functions.keys() - {"static"}:
    setattr(Applications, f"test_{name}", lambda self, name=name: self.send(name))
