"""A computation with queued tasks never ends after its worker was lost."""

import sys
import time

from dask import delayed
from distributed import Client


def slowly(value, number):
    time.sleep(1)
    return value + number


with Client(f"{sys.argv[1]}:8786", timeout=60) as client:
    client.wait_for_workers(1)
    print("set up", flush=True)
    first = delayed(abs)(-1)
    client.gather(client.compute([delayed(slowly)(first, number) for number in range(6)]))
