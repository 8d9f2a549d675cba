"""MariaDB keeps its commits exactly if it flushes its log for each, as it does on a real disk."""

import pytest
from small_cluster import SmallCluster

TARGET = """
import demi, pymysql

def run(client, statement):
    with client.cursor() as cursor:
        cursor.execute(statement)
        return [row[0] for row in cursor]

server = demi.server("mariadb", "--innodb-flush-log-at-trx-commit=%d", schema="CREATE TABLE t (v INT)")
target = demi.replicated(
    "commits",
    {"db": server},
    connect=lambda host: pymysql.connect(host=host, database="demi", autocommit=True, ssl_disabled=True),
    add=lambda client, value: run(client, f"INSERT INTO t VALUES ({value})"),
    read=lambda client: run(client, "SELECT v FROM t"),
    faults=["%s"],
    period=0.3,
    recovery=8,
)
"""


@pytest.mark.slow
@pytest.mark.needs("ptrace", "mariadb")
@pytest.mark.parametrize(("flushes", "fault"), [(0, "crash"), (1, "power_loss")])
def test_only_unflushed_commits_are_lost(tmp_path, flushes, fault):
    (tmp_path / "target.py").write_text(TARGET % (flushes, fault))
    cluster = SmallCluster(tmp_path)
    # A crash loses nothing if it comes just after the flush of each second.
    assert cluster.fuzz(f"-n {1 if flushes else 4} --no-minimize") == 1 - flushes
    assert flushes or cluster.last("violation")["fingerprint"].startswith("nothing_lost")
