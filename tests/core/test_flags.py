"""The usual words for yes and no mean what they say, wherever a flag is given."""

import inspect

import pytest

import demi
from demi.core.errors import TargetError
from demi.core.target import configure


def checker_of(**promises):
    target = demi.replicated("t", {"n1": "true"}, write="true", read="true", **promises).target
    checks = target.invariants(target.defaults)
    return next(one for one in checks if hasattr(one, "make_ledger")).make_ledger()


@pytest.mark.parametrize(
    ("word", "meaning"), [("yes", True), ("On", True), ("no", False), ("0", False), ("", False)]
)
def test_a_word_means_what_it_says(word, meaning):
    assert checker_of(fresh_reads=word).promises.fresh_reads is meaning
    assert (checker_of(stale_reads=word).invariant != "Linearizability") is meaning
    assert demi.Server("true", ends=word).ends is meaning
    assert demi.cut("a", "b", one_way=word) == demi.cut("a", "b", one_way=meaning)


def test_a_setting_takes_the_same_words():
    target = demi.processes("t", {"n1": "true"}, settings={"sync": True}).target
    assert configure(target, "", {"sync": "off"})["sync"] is False


def list_public_flags():
    for function in filter(inspect.isfunction, (getattr(demi, name) for name in demi.__all__)):
        for name, parameter in inspect.signature(function).parameters.items():
            if isinstance(parameter.default, bool):
                yield pytest.param(function, name, id=f"{function.__name__}-{name}")


@pytest.mark.parametrize(("function", "flag"), [*list_public_flags()])
def test_any_other_word_is_an_error(function, flag):
    with pytest.raises(TargetError, match=f"{flag}='maybe'"):
        function("t", {"n1": "true"}, **{flag: "maybe"})
