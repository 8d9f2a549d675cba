"""The three forms give the same events; what is malformed is named with its line."""

from __future__ import annotations

import pytest

from demi.core.errors import TraceError, UsageError
from demi.history.edn import DEPTH_MAX, read_forms
from demi.history.operations import pair
from demi.history.readers import read_history

TEXT = """
INFO  jepsen.util - 0	:invoke	:write	3
INFO  jepsen.core - Run complete
INFO  jepsen.util - 1	:invoke	:cas	[3 4]
INFO  jepsen.util - 0	:ok	:write	3
INFO  jepsen.util - :nemesis	:info	:start	nil
INFO  jepsen.util - 1	:info	:cas	:timed-out
2 :invoke :read nil
2 :ok :read 4
"""
EDN = """; a comment
[{:process 0, :type :invoke, :f :write, :value 3}
 #jepsen.history.Op{:process 1, :type :invoke, :f :cas, :value [3 4]}
 {:process 0, :type :ok, :f :write, :value 3, :time 12N}
 {:process :nemesis, :type :info, :f :start, :value #{"n1" \\a}}
 #_ {:process 9}
 {:process 1, :type :info, :f :cas, :value :timed-out}
 {:process 2 :type :invoke :f :read :value nil} {:process 2 :type :ok :f :read :value 4}]
"""
JSONL = """
{"process": 0, "type": "invoke", "f": "write", "value": 3}
{"process": 1, "type": "invoke", "f": "cas", "value": [3, 4]}
{"process": 0, "type": "ok", "f": "write", "value": 3}
{"process": 1, "type": "info", "f": "cas", "value": "timed-out"}
{"process": 2, "type": "invoke", "f": "read", "value": null}
{"process": 2, "type": "ok", "f": "read", "value": 4}
"""


@pytest.mark.parametrize("text", [TEXT, EDN, JSONL], ids=["text", "edn", "jsonl"])
def test_the_three_forms_say_the_same(text: str) -> None:
    events = read_history(text)
    assert [event[:4] for event in events] == [
        ("0", "invoke", "write", 3),
        ("1", "invoke", "cas", (3, 4)),
        ("0", "ok", "write", 3),
        ("1", "info", "cas", "timed-out"),
        ("2", "invoke", "read", None),
        ("2", "ok", "read", 4),
    ]
    assert [one.text for one in pair(events)] == [
        "0: write(3) -> 3",
        "1: cas((3, 4)) -> ?",
        "2: read() -> 4",
    ]


def test_the_log_of_todays_jepsen() -> None:
    start = "2026-01-02 10:11:12,123{GMT}\tINFO\t[jepsen worker 0] jepsen."
    lines = [
        start + "core: Run complete, writing",
        start + "util: 0\t:invoke\t:write\t3",
        start + "util: 0\t:info\t:write\t3\t[:timeout (can't connect]",
        start + "util: :nemesis\t:info\t:start\tnil",
        start + "util: 1\t:invoke\t:read\tnil",
    ]
    events = read_history("\n".join(lines))
    assert [event[:4] for event in events] == [
        ("0", "invoke", "write", 3),
        ("0", "info", "write", 3),
        ("1", "invoke", "read", None),
    ]


LOGGED = "2026-02-08 11:17:57,842{GMT}\tINFO\t[jepsen worker 0] jepsen.util: "
TEST = """2026-02-08 11:17:50,001{GMT}\tINFO\t[jepsen test runner] jepsen.core: Running test:
{:generator ({:type :invoke,
              :f :read}),
 :nodes ["n1"]}
"""
RESULT = "jepsen.core: {:valid? true,\n :final-paths ({:op {:process 0, :type :ok, :f :write}})}\n"
WRITE = [("0", "invoke", "write", 1), ("0", "ok", "write", 1)]


@pytest.mark.parametrize(
    ("text", "events"),
    [
        (f"{TEST}{LOGGED}0\t:invoke\t:write\t1\n{LOGGED}0\t:ok\t:write\t1\n{RESULT}", WRITE),
        (
            "INFO [2026-02-08 11:17:57,842] jepsen worker 0 - jepsen.util 0\t:invoke\t:write\t1\n"
            "INFO [2026-02-08 11:17:57,850] jepsen worker 0 - jepsen.util 0\t:ok\t:write\t1\n",
            WRITE,
        ),
        (
            '[{"process":0,"type":"invoke","f":"write","value":1},\n'
            ' {"process":0,"type":"ok","f":"write",\n"value":1}]\n',
            WRITE,
        ),
        (
            '# a heading\n{"process":0,"type":"invoke","f":"write","value":1}\n\n'
            '{"process":0,"type":"ok","f":"write","value":1}\n',
            WRITE,
        ),
        (
            r'{:process 0, :type :invoke, :f :write, :value "Z\u00fcrich\u2028\n"}',
            [("0", "invoke", "write", "Zürich\u2028\n")],
        ),
        (
            '{"process": "a", "type": "invoke", "f": "write", "value": "a\u2028b\x85c"}',
            [("a", "invoke", "write", "a\u2028b\x85c")],
        ),
        (
            "{:process 3, :type :invoke, :value [[:r x nil]]}\n{:process 3, :type :ok, :value [[:r x 1]]}",
            [("3", "invoke", "txn", (("r", "x", None),)), ("3", "ok", "txn", (("r", "x", 1),))],
        ),
        (
            "{:type :ok, :value [[:append x 1]]} {:type :ok, :value [[:r x [1]]]}",
            [
                ("c.1", "invoke", "txn", (("append", "x", 1),)),
                ("c.2", "invoke", "txn", (("r", "x", (1,)),)),
                ("c.1", "ok", "txn", (("append", "x", 1),)),
                ("c.2", "ok", "txn", (("r", "x", (1,)),)),
            ],
        ),
    ],
    ids=["log", "console", "array", "heading", "escapes", "separators", "no f", "no begins"],
)
def test_histories_as_tools_and_people_write_them(text: str, events: list[object]) -> None:
    assert [event[:4] for event in read_history(text)] == events


@pytest.mark.parametrize("keyed", [True, None])
def test_a_value_may_name_the_key_and_does_when_reads_begin_so(keyed: bool | None) -> None:
    text = (
        "0 :invoke :read [x nil]\n0 :ok :read [x 1]\n1 :invoke :write [y 2]\n1 :info :write nil\n"
    )
    assert read_history(text, keyed=False)[0].key is None
    events = read_history(text, keyed=keyed)
    assert [(event.key, event.value) for event in events] == [
        ("x", None),
        ("x", 1),
        ("y", 2),
        ("y", None),
    ]


@pytest.mark.parametrize(
    ("text", "where", "what"),
    [
        ("", "", "the history is empty"),
        ('{"process": 1, "type": "invoke"}', "line 1", "lacks the key 'f'"),
        ('{"process": 1, "type": "invoke", "f": "r"}\n{"process"', "line 2", "not JSON"),
        ('[{"process": 1, "type": "invoke", "f": "r"}\n', "line 2", "the array is not closed"),
        ('{"type": "invoke", "f": "r"}', "line 1", "no 'process'"),
        (f"{LOGGED}0 :invoke\n", "line 1", "an operation needs a process, a type and a name"),
        ('{"process": 1, "type": "began", "f": "r"}', "line 1", "unknown type 'began'"),
        ("{:process 1 :type :ok :f :read}", "line 1", "which it has not begun"),
        ('{"process": "a\u0301"}', "line 1", "lacks the key 'type'; it has process"),
        ("{:process 1 :type}", "line 1", "a map has a key without a value"),
        ("{:process 1\n [", "line 2", "'[' is not closed"),
        ("{:process 1 ]", "line 1", "']' has no matching opening bracket"),
        ("[1]", "line 1", "an operation must be a map"),
        ("0 :invoke :read nil\n0 :invoke :read nil", "line 2", "before its operation of line 1"),
        (
            "0 :invoke :read nil\n0 :ok :write 1",
            "line 2",
            "ends 'write', but it began 'read' on line 1",
        ),
        ("x - :invoke", "line 1", "an operation needs a process, a type and a name"),
        ("[" * (DEPTH_MAX + 1), "line 1", "nested more than"),
    ],
)
def test_what_is_malformed_is_named(text: str, where: str, what: str) -> None:
    with pytest.raises(TraceError) as caught:
        read_history(text)
    assert caught.value.where == where
    assert what in caught.value.what
    assert caught.value.remedy


def test_an_unknown_form_is_refused() -> None:
    with pytest.raises(UsageError, match="unknown format 'xml'"):
        read_history("x", "xml")


def test_sets_and_maps_may_hold_maps() -> None:
    assert read_forms("#{{:a 1}} {{:a 1} 2}") == [
        (1, frozenset({(("a", 1),)})),
        (1, {(("a", 1),): 2}),
    ]


def test_edn_reads_what_histories_hold() -> None:
    text = r'(1 -2.5e3 7N "a\"b\n" nil true :k/w sym #{1} {:a [1, 2]} #inst "2020") ; end'
    assert read_forms(text) == [
        (
            1,
            (
                1,
                -2500.0,
                7,
                'a"b\n',
                None,
                True,
                "k/w",
                "sym",
                frozenset({1}),
                {"a": (1, 2)},
                "2020",
            ),
        )
    ]


def test_each_form_has_the_line_where_it_begins() -> None:
    text = '\n{:a 1\n :b 2}\n\n3 #_ 4\n #_ #_ 5 6 "x\ny" [\n7]'
    assert read_forms(text) == [(2, {"a": 1, "b": 2}), (5, 3), (6, "x\ny"), (7, (7,))]


def test_one_client_is_the_same_however_its_name_was_saved() -> None:
    begin = '{"process": "Jos\u00e9", "type": "invoke", "f": "read"}\n'
    events = read_history(
        begin + '{"process": "Jose\u0301 ", "type": "ok", "f": "read", "value": 1}\n'
    )
    assert [event.process for event in events] == ["José", "José"]
    with pytest.raises(TraceError) as caught:
        read_history(begin + '{"process": "Jos", "type": "ok", "f": "read"}\n')
    assert "did you mean 'José'?" in caught.value.remedy
