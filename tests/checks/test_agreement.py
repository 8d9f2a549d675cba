"""`demi.Agreement` compares what the servers log."""

import pytest
from small_cluster import SmallCluster

import demi
from demi.history.workloads.announcements import Announcements

TOML = r"""
[servers.a]
command = "sh -c 'echo applied 1 digest {first}; while :; do sleep 1000; done'"
[servers.b]
command = "sh -c 'echo applied 1 digest 7; while :; do sleep 1000; done'"
[settings]
first = 7
[agreements]
same_state = 'PATTERN'
"""
ERASED = r"""
import demi

# Each start has a new term, which the server counts in a file that it never syncs.
vote = "$(od -An -N4 -tu4 /dev/urandom)"
command = f"sh -c 'echo x >> starts; echo term $(wc -l < starts) votes {vote}; while :; do sleep 1000; done'"
target = demi.processes("votes", {"a": command}, faults={"FAULT": 1}, items=(2, 2))
target.check(demi.Agreement("one_vote", r"term (\d+) votes +(\d+)"))
"""


def announce(pattern, *lines):
    seen = Announcements(pattern)
    for server, line in lines:
        seen.note_line(server, line)
    return seen.conflict and seen.conflict.text


def test_without_a_second_group_the_value_is_the_server():
    pattern = r"leader in term (\d+)"
    lines = [("a", "leader in term 1"), ("a", "leader in term 1"), ("b", "leader in term 2")]
    assert announce(pattern, *lines) is None
    assert announce(pattern, *lines, ("a", "now leader in term 2!")) == (
        'a logs "leader in term 2", but b has logged "leader in term 2"'
    )


def test_a_server_may_not_contradict_itself():
    lines = [("a", "1=x"), ("b", "1=x"), ("b", "2=y")]
    assert announce(r"(\d)=(\w)", *lines) is None
    assert announce(r"(\d)=(\w)", *lines, ("b", "2=z")) == 'b logs "2=z", but b has logged "2=y"'


@pytest.mark.parametrize(
    ("name", "pattern", "text"),
    [
        ("one leader", "(a)", "cannot be called"),
        ("one_leader", "(", "no regular expression"),
        ("one_leader", 5, "no regular expression"),
        ("one_leader", "leader", "has 0 groups"),
        ("one_leader", "(a)(b)(c)", "has 3 groups"),
    ],
)
def test_a_wrong_declaration_is_refused(name, pattern, text):
    with pytest.raises(demi.TargetError, match=text):
        demi.Agreement(name, pattern)


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(
    ("pattern", "first", "code", "text"),
    [
        (r"applied (\d+) digest (\d+)", 7, 0, "not found"),
        (r"applied (\d+) digest (\d+)", 8, 1, "applied 1 digest 8"),
        (r"aplied (\d+) digest (\d+)", 8, 5, "same_state"),
    ],
)
def test_a_search_needs_announcements_that_agree(tmp_path, pattern, first, code, text):
    cluster = SmallCluster(tmp_path)
    (tmp_path / "target.toml").write_text(TOML.replace("PATTERN", pattern))
    assert cluster.fuzz(f"-n 2 --no-minimize --set first={first}", "target.toml") == code
    assert text in cluster.text


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(("fault", "code"), [("crash", 0), ("empty_disk", 5), ("power_loss", 1)])
def test_only_an_erased_disk_excuses_a_second_value(tmp_path, fault, code):
    """With a new disk before each second line, nothing is ever compared."""
    cluster = SmallCluster(tmp_path)
    (tmp_path / "target.py").write_text(ERASED.replace("FAULT", fault))
    assert cluster.fuzz("-n 6 --no-minimize") == code


@pytest.mark.parametrize(
    ("pattern", "lines", "has_compared"),
    [
        (r"(\d)=(\w)", ["1=x", "2=y"], False),
        (r"(\d)=(\w)", ["1=x", "1=x"], True),
        (r"(\d)=", ["no match"], False),
        (r"(\d)=", ["1=x"], True),
        (r"(\d)=", ["1=x", "2=y"], True),
    ],
)
def test_a_line_needs_something_to_be_compared_with(pattern, lines, has_compared):
    seen = Announcements(pattern)
    for line in lines:
        seen.note_line("a", line)
    assert seen.has_compared == has_compared


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(("end", "code"), [("", 0), (r"\\n", 1)])
def test_only_a_last_line_that_was_cut_off_is_ignored(tmp_path, end, code):
    command = f"""sh -c 'sleep 1; printf "applied 1 digest 8{end}"' """
    last_words = f"[servers.c]\nends = true\ncommand = '''{command}'''\n"
    source = last_words + TOML.replace("PATTERN", r"applied (\d+) digest (\d+)")
    (tmp_path / "target.toml").write_text(source)
    assert SmallCluster(tmp_path).fuzz("-n 2 --no-minimize", "target.toml") == code
