"""Reading SQL statements and Redis commands."""

import pytest

from demi.databases.statements import (
    ANY_TABLE,
    guess_sql,
    parse_redis,
    parse_sql,
    read_tables,
    written_tables,
)


@pytest.mark.parametrize(
    ("sql", "reads", "writes", "locks"),
    [
        ('SELECT "a"."x" FROM "a" INNER JOIN public.b ON 1', "a b", "", ""),
        ("select * from a, b as c where x = 'update d set'", "a b", "", ""),
        ("SELECT x FROM `a` WHERE id = 1 FOR UPDATE OF a", "a", "", "a"),
        ("INSERT INTO a VALUES (1) ON CONFLICT (id) DO UPDATE SET x = 2", "", "a", "a"),
        ("INSERT INTO a VALUES (1) ON DUPLICATE KEY UPDATE x = 2", "", "a", "a"),
        ("/* it's a tag */ WITH n AS (UPDATE a SET x = 1) SELECT 1 FROM b", "b", "a", "a"),
        ("DELETE FROM a WHERE id IN (SELECT id FROM b)", "a b", "a", "a"),
        ("SELECT pg_advisory_xact_lock(7)", "", "", ANY_TABLE),
        ("SELECT n FROM [stock] WHERE id = ?1", "stock", "", ""),
        (
            "SELECT EXTRACT(year FROM at), x::varchar(3) FROM a WHERE y LIKE %s ESCAPE '/'",
            "a",
            "",
            "",
        ),
        ("SELECT x ? 'key', y[1] FROM a LIMIT $1", "a", "", ""),
        ("WITH a AS (SELECT * FROM a), c AS (SELECT 1) SELECT * FROM a, c", "a", "", ""),
        ('DECLARE "c" NO SCROLL CURSOR WITH HOLD FOR SELECT * FROM a', "a", "", ""),
        ("UPDATE a x JOIN b y ON x.id = y.id SET y.n = x.n", "a", "b", "b"),
        ("REPLACE INTO a SELECT * FROM b", "b", "a", "a"),
        ("COPY a TO STDOUT", "a", "", ""),
        ("SELECT oid FROM pg_type JOIN information_schema.tables ON true", "", "", ""),
        ("SELECT ))( FROM a", "a *", "", ""),
        ("UPSERT a WITH b", "", "*", "*"),
        ("CALL take(1)", "", "*", "*"),
        ("BEGIN IMMEDIATE", "", "", ANY_TABLE),
        ("ROLLBACK TO SAVEPOINT s1", "", "", ""),
    ],
)
def test_the_tables_of_a_statement(sql, reads, writes, locks):
    statement = parse_sql(sql)
    found = statement.reads, statement.writes, statement.locks
    assert found == tuple(set(names.split()) for names in (reads, writes, locks))
    assert not statement.ends_transaction


def test_the_text_of_a_statement_does_not_depend_on_its_values():
    first = parse_sql("UPDATE t1 SET at = '2031-01-01', n = 12 WHERE id IN (1, 2)")
    assert first == parse_sql("UPDATE t1 SET at = 'it''s', n = 3.5 WHERE id IN (7, 8, 9)")
    assert first.table == "t1"


def test_redis_keys_of_one_pattern_conflict():
    block = parse_redis([["MULTI"], ["INCR", "cart:17"], ["EXEC"]])
    assert block.conflicts_with(parse_redis([["GET", "cart:4"]]))
    assert not block.conflicts_with(parse_redis([["SET", "user:17", "x"]]))


@pytest.mark.parametrize(
    ("sql", "tables"),
    [
        ("UPDATE stock SET n = 1 WHERE id = 1", "stock"),
        ("UPDATE [stock] SET n = 1", "stock"),
        ("INSERT INTO [order lines] VALUES (1)", "order lines"),
        ('UPDATE "order-lines" SET n = 1', "order-lines"),
        ("INSERT OR REPLACE INTO stock VALUES (1)", "stock"),
        ("INSERT INTO notes VALUES ('please update stock now')", "notes"),
        ("UPDATE stock SET n = 1, at = pg_catalog.now()", "stock"),
        ("SET LOCAL lock_timeout = '1s'; UPDATE stock SET n = 1", "stock"),
        ("UPDATE ONLY stock SET n = 1", "stock"),
        ("INSERT INTO stock VALUES (1) ON CONFLICT (id) DO UPDATE SET n = 2", "stock"),
        (
            "WITH gone AS (DELETE FROM jobs RETURNING *) INSERT INTO done SELECT * FROM gone",
            "done,jobs",
        ),
        ("SELECT * FROM jobs FOR UPDATE SKIP LOCKED", ""),
        ("SELECT * FROM jobs FOR NO KEY UPDATE OF jobs", ""),
        ("TRUNCATE a, b", "a,b"),
        ("MERGE INTO stock s USING d ON s.id = d.id WHEN MATCHED THEN UPDATE SET n = 1", "stock"),
        ("COPY stock FROM STDIN", "stock"),
        ("INSERT INTO `stock` VALUES (1) ON DUPLICATE KEY UPDATE n = 2", "stock"),
        ("UPDATE IGNORE stock SET n = 1", "stock"),
        ("INSERT stock VALUES (1)", "stock"),
        ("DELETE s FROM stock s JOIN d ON s.id = d.id", "stock"),
    ],
)
def test_the_written_tables_of_awkward_statements(sql, tables):
    assert ",".join(sorted(parse_sql(sql).writes)) == tables


def test_a_statement_that_is_not_understood_conflicts_with_every_write(caplog):
    unknown = parse_sql("SELECT ))(")
    assert unknown.conflicts_with(parse_sql("UPDATE a SET n = 1"))
    assert not unknown.conflicts_with(parse_sql("SELECT n FROM a"))
    assert parse_sql("REFRESH MATERIALIZED VIEW v").conflicts_with(parse_sql("SELECT n FROM a"))
    assert not caplog.records


@pytest.mark.parametrize(
    "sql",
    [
        f'SELECT {", ".join(f"t.column{n}" for n in range(20))} FROM "order" t JOIN "b" ON true',
        f'UPDATE "order" SET {", ".join(f"column{n} = 1" for n in range(50))} WHERE id = 1',
        'INSERT INTO "order" ("a", "b") VALUES (1, 2), (3, 4) RETURNING "order"."id"',
        "DELETE FROM `order` WHERE id IN (SELECT id FROM b)",
    ],
)
def test_ordinary_statements_read_the_same_in_reports_and_in_the_first_traces(sql):
    statement = parse_sql(sql)
    assert statement == guess_sql(sql) and statement.table == "order"
    assert written_tables(statement.text) == statement.writes
    assert read_tables(statement.text) == statement.reads - statement.writes
