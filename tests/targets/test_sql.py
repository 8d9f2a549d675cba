"""Transactions before real servers: what their levels of isolation allow is found, and nothing else."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any

import pytest
from needs import require

import demi
from demi.core.errors import TargetError
from demi.core.target import configure
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.run import one_run
from demi.scheduler.execute import Subject
from demi.targets.sql import client, failover, postgres, transactions

DOCTORS: dict[str, Any] = {
    "schema": "create table doctor(name text, on_call bool);"
    " insert into doctor values ('ann', true), ('bob', true)",
    "arguments": {"who": ["ann", "bob"]},
    "transactions": {
        "leave": [
            "update doctor set on_call = false where name = '{who}'"
            " and (select count(*) from doctor where on_call) > 1"
        ]
    },
    "never": "select 'nobody' where not exists (select from doctor where on_call)",
}


@pytest.mark.slow
@pytest.mark.needs("ptrace", "postgres")
def test_write_skew_is_found_where_the_level_allows_it() -> None:
    target = postgres("doctors", **DOCTORS).target
    found, runs = {}, 30
    for level in ("repeatable read", "serializable"):
        config = configure(target, "", {"level": level})
        subject = Subject(target, config)
        try:
            profile = target.profile(config)
            plan = FuzzPlan(profile, "random", seed=1, steps=profile.steps)
            violations = []
            while len(violations) < runs and not any(violations):
                violations.append(one_run(subject, plan, len(violations)).violation)
            runs = len(violations)  # The stricter level gets the runs that broke the weaker one.
        finally:
            subject.world.close()
        found[level] = [one.fingerprint for one in violations if one]
    assert "never_true" in found["repeatable read"]
    assert found["serializable"] == []


def _hunt(**changed: Any) -> demi.Hunt:
    """One short run of the doctors."""
    target = postgres("doctors", **{**DOCTORS, **changed}, clients=1, items=(4, 4))
    require("ptrace", "postgres")
    return demi.fuzz(target, runs=1, seed=1, workers=1)


@pytest.mark.slow
def test_a_transaction_with_a_typo_was_not_tested() -> None:
    hunt = _hunt(transactions={"look": ["select 1"], "leave": ["update doctor set on_cal = false"]})
    assert hunt.blind == (
        "leave never succeeded, so it was not tested:"
        ' 42703 column "on_cal" of relation "doctor" does not exist'
    )


@pytest.mark.slow
def test_a_typo_in_never_is_an_error_in_the_target() -> None:
    with pytest.raises(TargetError) as error:
        _hunt(never="select nam from doctor")
    assert error.value.what == (
        "the server rejects the query never='select nam from doctor': 42703 column \"nam\" does not exist"
    )


@pytest.mark.slow
def test_a_missing_server_is_named_with_the_command_that_installs_it(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    require("ptrace")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("demi.servers.installed.glob", lambda pattern: [])
    monkeypatch.setattr("demi.servers.installed.SYSTEM_FOLDERS", ())
    (tmp_path / "mariadbd").write_text("")
    (tmp_path / "mariadbd").chmod(0o755)
    (tmp_path / "mysqld").symlink_to("mariadbd")
    conda = "conda install -c conda-forge mysql-server, and have it first in PATH"
    for target, said, remedy in (
        (transactions.on_postgres, "postgres is not installed", "apt-get install postgresql"),
        (failover.target, "postgres is not installed", "apt-get install postgresql"),
        (transactions.on_mysql, f"mysqld is not installed: {tmp_path}/mysqld is MariaDB", conda),
    ):
        with pytest.raises(TargetError) as error:
            target.target.make(configure(target.target))
        assert (error.value.what, error.value.remedy) == (said, remedy)


@pytest.mark.slow
def test_each_random_transaction_writes_what_it_has_read_and_no_value_twice() -> None:
    choices = transactions.on_postgres.target.profile({}).choices
    written = set()
    for number in range(200):
        (one,) = choices[0].make(Random(number).randrange, ["db", "c1", "c2", "c3"], number)
        steps = one.args["steps"]
        ((at, key, value),) = [
            (at, key, value) for at, (f, key, value) in enumerate(steps) if f == "w"
        ]
        assert ["r", key, None] in steps[:at] and len(steps) in (2, 3)
        written.add((key, value))
    assert len(written) == 200


@pytest.mark.slow
def test_an_unknown_level_and_a_wrong_schema_are_named() -> None:
    with pytest.raises(TargetError, match="level called 'snapshot'"):
        postgres("t", schema="", transactions={}, level="snapshot")
    require("ptrace")
    target = postgres("t", schema="create tabel t()", transactions={"a": ["select 1"]}).target
    with pytest.raises(TargetError, match=r"is not installed|refuses the schema: .*tabel"):
        target.make(configure(target)).reset(0)


def test_only_what_was_asked_for_stands_in_for_a_column() -> None:
    sql = "update t set n = :n, m = :nn, at = 'noon:ish'::text"
    assert client.filled(sql, {"n": "3"}) == sql.replace(":n,", "3,")
    assert client.filled(sql, client.unread("select n from t")) == sql.replace(":n,", "null,")
    assert client.filled("select :m", client.unread("select * from t")) == "select null"
