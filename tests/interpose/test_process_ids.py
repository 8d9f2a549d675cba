"""A program that runs inside demi has another process id after a restart, and the old one is gone."""

import os

from demi import Program
from demi.core.events import External, Kind
from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.threads.world import ThreadsWorld

LOCKS = """
import os, time
def main():
    try:
        with open("/var/lib/app/pid") as file:
            os.kill(int(file.read()), 0)
        print("running")
    except (FileNotFoundError, ProcessLookupError) as error:
        print(type(error).__name__)
    os.makedirs("/var/lib/app", exist_ok=True)
    with open("/var/lib/app/pid", "w") as file:
        file.write(str(os.getpid()))
    time.sleep(99)
"""


def said_after_a_restart(world):
    try:
        world.reset(0)
        for kind in (Kind.CRASH, Kind.RESTART):
            step = world.take(world.offer([External(kind, ("n1",))])[0])
        return [line.removeprefix("stdout: ") for line in step.log]
    finally:
        world.close()


def test_the_pid_file_of_a_threaded_program_is_stale(tmp_path):
    (tmp_path / "locks.py").write_text(LOCKS)
    world = ThreadsWorld({"n1": Program(f"{tmp_path}/locks.py:main")})
    assert said_after_a_restart(world) == ["ProcessLookupError"]


def test_the_earlier_process_of_a_service_is_gone():
    ids = []

    async def service(host):
        ids.append(os.getpid())
        for pid in dict.fromkeys(ids):
            try:
                os.kill(pid, 0)
                print("running")
            except ProcessLookupError:
                print("gone")

    assert said_after_a_restart(AsyncioWorld({"n1": Service(service)})) == ["gone", "running"]
