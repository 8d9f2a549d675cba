"""A schema reaches the server whole, whatever its comments, strings and functions contain."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest

from demi.core.errors import TargetError
from demi.servers import data_folders
from demi.servers.data_folders import Data
from demi.servers.installed import installed
from demi.servers.sql_scripts import mysql_statements, postgres_statements

POSTGRES = [
    "create table names(name text)",
    "\n-- a name's only; once\ncreate unique index concurrently on names(name)",
    "/* a; /* nested; */ one; */ insert into names values ('a;''b'), (E'c\\';'), ('ü;\n\nd')",
    "create function f() returns int language plpgsql as $f$ begin perform $$;$$;\n\nreturn 1; end $f$",
    "create function g() returns int language sql begin atomic select case when true then 2 end; end",
    'create table "a;b"(x$y$ int)',
    'create rule r as on delete to "a;b" do also (select 1; select 2)',
    "do $$ begin assert f() + g() + (select sum(length(name)) from names) = 15; end $$",
]
MYSQL = """create table names(name varchar(9)); # it's; gone
-- a name is registered once;
create /* ; */ unique index once on names(name);
insert into names values ('a;
b\\''), ("--  c");
DELIMITER //
create procedure p() begin
  declare n int;
  select sum(length(name)) into n from names;
  if n = 10 then create table whole(x int); end if;
end//
DELIMITER ;
call p()"""


def test_a_script_for_postgres_is_divided_only_between_statements() -> None:
    assert [*postgres_statements(";".join(POSTGRES) + ";; -- the end")] == POSTGRES


def test_a_statement_for_mysql_becomes_one_line() -> None:
    found = [*mysql_statements(MYSQL)]
    assert found[1:3] == [
        ("create unique index once on names(name)", ";"),
        ("insert into names values ('a;\\nb\\''), (\"--  c\")", ";"),
    ]
    assert [delimiter for _, delimiter in found] == [";", ";", ";", "//", ";"]


@pytest.mark.slow
@pytest.mark.needs("postgres")
def test_postgres_gets_every_statement() -> None:
    schema = ";".join([*POSTGRES, "insert into names values ('a;''b')"])
    with tempfile.TemporaryDirectory() as folder, pytest.raises(TargetError) as raised:
        data_folders.initialize_postgres(installed("postgres"), Path(folder), Data(schema=schema))
    assert raised.value.what.count("ERROR") == 1 and "duplicate key" in raised.value.what


@pytest.mark.slow
@pytest.mark.needs("mariadb")
def test_mariadb_gets_every_statement(tmp_path: Path) -> None:
    data_folders.initialize_mariadb(installed("mariadbd"), tmp_path, Data("", "shop", MYSQL))
    assert (tmp_path / "data/shop/whole.frm").exists()
    assert b"once" in (tmp_path / "data/shop/names.frm").read_bytes()
