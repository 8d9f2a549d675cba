"""An exported scenario keeps text in any script."""

import ast
import re

import pytest

from demi.core.log_lines import classify_line
from demi.export.scenario import _quote, _write_pattern


@pytest.mark.parametrize("text", ["plain", "节点", "a 🎉", 'it\'s "so" \\ \n\x1b', "\udc80"])
def test_a_quoted_text_is_the_same_text(text):
    assert ast.literal_eval(_quote(text).encode().decode()) == text


@pytest.mark.parametrize(
    ("line", "again", "other"),
    [
        ("n1 became leader in term 3", "n2 became leader in term 14", "n1 became follower"),
        ("节点1成为领导者，任期3", "节点2成为领导者，任期14", "节点1成为跟随者，任期3"),
        ("узел 1 стал лидером", "узел 2 стал лидером", "узел 1 упал"),
        ("👑 3", "👑 4", "💤 3"),
    ],
)
def test_a_pattern_matches_only_lines_of_its_kind(line, again, other):
    pattern = _write_pattern(classify_line(line))
    assert re.search(pattern, again) and not re.search(pattern, other)
