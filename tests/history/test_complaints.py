"""The name of a checker's complaint is the same in every run of one bug, and differs between bugs."""

import pytest

from demi.history.workloads.complaints import MAX_NAME_CHARACTERS, name_complaint

SOURCE = """
OWNERS = "alice", "bob"
def check(operations):
    return f"the account of {owner} has {amount} too much"
    return "the account of %s is closed" % owner
    return "{} was read on {server}".format(value, server=server)
"""


@pytest.mark.parametrize(
    ("sentence", "name"),
    [
        ("the account of alice has 3 too much", "the-account-of-has-too-much"),
        ("the account of bob has 70 too much", "the-account-of-has-too-much"),
        ("the account of bob is closed", "the-account-of-is-closed"),
        ("['x', None] was read on east", "was-read-on"),
        ("elsewhere, n1 doesn't return 'a' in [b, c]", "elsewhere-doesn-t-return-in"),
        ("700001", ""),
    ],
)
def test_a_name_has_the_words_of_the_source_and_no_data(tmp_path, sentence, name):
    (source := tmp_path / "target.py").write_text(SOURCE)
    assert name_complaint(sentence, str(source)) == name


def test_long_sentences_stay_apart():
    names = {name_complaint("very " * 30 + word, "") for word in ("late", "wrong")}
    assert len(names) == 2 and max(map(len, names)) <= MAX_NAME_CHARACTERS


def test_a_complaint_is_not_taken_for_a_hang():
    assert not name_complaint("the workers hang", "").endswith("hang")
