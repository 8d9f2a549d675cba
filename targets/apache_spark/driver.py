"""A Spark application that runs one job for each line of its input: `driver.py MASTER_URL OWN_ADDRESS`.

For `{"numbers": N}` it counts the distinct numbers below N, which takes two stages with a shuffle between
them. The job runs in the executors' JVMs alone, so no Python worker is started.
"""

import json
import sys
from importlib import import_module

PARTITIONS = 2

pyspark = import_module("pyspark")
settings = {
    "spark.driver.host": sys.argv[2],
    "spark.driver.port": "7078",
    "spark.blockManager.port": "7079",
    "spark.executor.memory": "512m",
    "spark.ui.enabled": "false",
    "spark.ui.showConsoleProgress": "false",
    # The first job waits for both executors, so that both have loaded their classes after it.
    "spark.cores.max": "2",
    "spark.scheduler.minRegisteredResourcesRatio": "1",
}
context = pyspark.SparkContext(
    sys.argv[1], "count", conf=pyspark.SparkConf().setAll(settings.items())
)
for line in sys.stdin:
    numbers = context._jsc.sc().range(0, json.loads(line)["numbers"], 1, PARTITIONS).toJavaRDD()
    try:
        answer = {"ok": numbers.union(numbers).distinct(PARTITIONS).count()}
    except Exception as error:
        answer = {"fail": " ".join(str(error).splitlines()[:2])}
    sys.stdout.write(json.dumps(answer) + "\n")
    sys.stdout.flush()
