"""Three MariaDB servers with Galera. Needs mariadb-server, galera-4, rsync and `pip install pymysql`.

After all three have crashed, Galera may wait for an operator to bootstrap it. A search reports that outage.
"""

from dataclasses import replace

import pymysql

import demi

GALERA = "--wsrep-on --wsrep-provider=/usr/lib/galera/libgalera_smm.so --binlog-format=ROW"
GALERA += " --wsrep-cluster-address=gcomm://{n1},{n2},{n3} --wsrep-provider-options=gcache.size=4M"
# As in the packaged service, a restart first recovers the server's position in the cluster's log.
POSITION = '$("$@" --wsrep-recover 2>&1 | sed -n "s/.*Recovered position: //p")'
START = f'test -f data/grastate.dat && exec "$@" --wsrep-start-position={POSITION}; exec "$@"'
TABLE = {"database": "d", "schema": "CREATE TABLE t (v INT PRIMARY KEY)"}


def member(name):
    server = demi.server("mariadb", *GALERA.split(), f"--wsrep-node-address={{{name}}}", **TABLE)
    wrapper = ["sh", "-c", START + " --wsrep-new-cluster" * (name == "n1"), "sh"]
    return replace(server, command=[*wrapper, *server.command], user="nobody")  # for rsync's sake


def run(client, statement):
    with client.cursor() as cursor:
        cursor.execute(statement)
        return [row[0] for row in cursor]


target = demi.replicated(
    "galera",
    {name: member(name) for name in ("n1", "n2", "n3")},
    connect=lambda host: pymysql.connect(host=host, database="d", autocommit=True),
    add=lambda client, value: run(client, f"INSERT INTO t VALUES ({value})"),
    read=lambda client: run(client, "SELECT v FROM t"),
)
