"""What a workload takes for a granted lock, and for a secret of a server."""

from demi.authoring.workloads.client.results import to_decision
from demi.core.secrets import mask_text


def test_a_lock_can_be_denied_in_text():
    assert [*map(to_decision, (b"0", "False", 0, b"1", "OK"))] == [False, False, False, True, True]


def test_the_password_in_the_environment_of_a_server_is_masked():
    environment = {"STORE_PASSWORD": "correct-horse", "MODE": "replica"}
    assert mask_text("replica: bad correct-horse", environment) == "replica: bad ***"
