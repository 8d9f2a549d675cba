"""Three OpenSearch servers with their packaged script and JVM options. Needs `opensearch` on the PATH."""

import json
import shutil
from pathlib import Path
from urllib.request import Request, urlopen

import demi

HOME = Path(shutil.which("opensearch") or "bin/opensearch").resolve().parents[1]
JAVA = Path(shutil.which("java") or "bin/java").resolve().parents[1]
OPTIONS = (
    "-Enetwork.host=0.0.0.0 -Ediscovery.seed_hosts=n1,n2,n3"
    " -Ecluster.initial_cluster_manager_nodes=n1,n2,n3"
)
SERVER = demi.Server(
    ["sh", "-c", f"mkdir -p {HOME}/plugins && exec {HOME}/bin/opensearch {OPTIONS}"],
    environment={"OPENSEARCH_JAVA_HOME": str(JAVA), "OPENSEARCH_JAVA_OPTS": "-Xms400m -Xmx400m"},
)


def call(host, method, path):
    headers = {"Content-Type": "application/json"}
    with urlopen(Request(f"http://{host}:9200/{path}", b"{}", headers, method=method)) as response:
        return json.load(response)


def read(host):
    found = call(host, "POST", "values/_search?size=9999&allow_partial_search_results=false")
    return {hit["_id"] for hit in found["hits"]["hits"]}


target = demi.replicated(
    "opensearch",
    dict.fromkeys(("n1", "n2", "n3"), SERVER),
    add=lambda host, value: call(host, "PUT", f"values/_doc/{value}"),
    read=read,
)
