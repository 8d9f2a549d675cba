"""MongoDB's read concern `snapshot` gives no snapshot isolation without the write concern `majority`."""

from pymongo import MongoClient, WriteConcern
from pymongo.errors import PyMongoError
from pymongo.read_concern import ReadConcern

import demi

TIMERS = {"electionTimeoutMillis": 2000, "heartbeatIntervalMillis": 1000}
"""Few faults of a search outlast the default election timeout of ten seconds."""


def connect(host):
    return MongoClient(host, directConnection=True, retryWrites=False)


def setup(client, hosts):
    if "setName" not in client.admin.command("isMaster"):
        members = [{"_id": number, "host": host} for number, host in enumerate(hosts)]
        client.admin.command(
            "replSetInitiate", {"_id": "r", "members": members, "settings": TIMERS}
        )
    client.d.lists.insert_one({})  # A transaction cannot create the collection.


def transact(client, steps):
    lists, reads = client.d.lists, []
    with client.start_session() as session:
        session.start_transaction(ReadConcern("snapshot"), WriteConcern(w=1))
        try:
            for f, key, value in steps:
                if f == "append":
                    lists.update_one({"_id": key}, {"$push": {"v": value}}, True, session=session)
                else:
                    reads.append((lists.find_one(key, session=session) or {"v": []})["v"])
        except PyMongoError as error:
            raise demi.Refused(str(error)) from None
        session.commit_transaction()
    return reads


target = demi.replicated(
    "mongodb_lists",
    {name: demi.server("mongodb", "--replSet", "r") for name in ("m1", "m2", "m3")},
    connect=connect,
    setup=setup,
    transact=transact,
    level="snapshot-isolation",
    faults=["isolate", "cut"],
)
