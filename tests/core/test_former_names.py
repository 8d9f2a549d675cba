"""What users have written down of a fingerprint keeps its meaning when a release renames that."""

from demi.core.identity import Identity, identify
from demi.core.invariant import Detail, Severity, Violation, violation_from_json, violation_to_json
from demi.engine.prepare import is_expected

RENAMED = Violation("Transactions", Detail((), "", "lost-append", former_key="G2"), 0)


def test_the_former_name_is_expected_and_covered():
    stored = violation_from_json(violation_to_json(RENAMED))
    assert is_expected("Transactions/G2", stored) and not is_expected("Transactions/G0", stored)
    assert Identity("Transactions/G2", Severity.FAILURE).covers(identify(stored))


def test_the_new_name_does_not_cover_what_still_has_the_former_one():
    assert not identify(RENAMED).covers(Identity("Transactions/G2", Severity.FAILURE))
