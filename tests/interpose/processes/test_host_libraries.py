"""What differs between builds of the C library changes no run, and one node's spin delays no other."""

import subprocess
import sys
from contextlib import closing

import pytest

from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace", "cc")]
HEADERS = "dlfcn fcntl locale pthread pwd stdio stdlib sys/socket time unistd"
RACE = """
volatile int calls;
void *report(void *_) { printf("%d\\n", calls); exit(0); }
int main() {
    pthread_t thread;
    usleep(20000);
    if (getenv("LD_LIBRARY_PATH")) setlocale(LC_ALL, "C.UTF-8");
    if (socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0) < 0) return 1;
    pthread_create(&thread, 0, report, 0);
    dlopen("libabsent.so", RTLD_NOW);
    for (;; calls++) getppid();
}"""
SPIN = "int main() { sleep(1); struct timespec now; time_t end = time(0) + 2;"
SPIN += " do clock_gettime(CLOCK_REALTIME, &now); while (now.tv_sec < end); }"
LEASE = """import time
for _ in range(8):
    last = time.time(); time.sleep(0.3); print(time.time() - last < 0.4, flush=True)"""


def build(folder, source):
    text = "".join(f"#include <{name}.h>\n" for name in HEADERS.split()) + source
    subprocess.run(
        ["cc", "-pthread", "-xc", "-", "-o", folder / "a"], input=text, text=True, check=True
    )
    return str(folder / "a")


def run(**servers):
    """Return what some programs print, and the nanoseconds that they take."""
    with closing(ProcessWorld(servers)) as world:
        lines = [*world.reset(0).log]
        while world.enabled():
            lines += world.take(world.enabled()[0]).log
        return lines, world.kernel.clock.now


def test_the_loader_takes_no_time_and_no_part_of_a_turn(tmp_path):
    program = build(tmp_path, RACE)
    plain = Server([program], ends=True)
    searching = Server([program], ends=True, environment={"LD_LIBRARY_PATH": "/usr:/etc"})
    assert run(n1=plain) == run(n1=searching)
    assert run(n1=Server("true", ends=True))[1] == 0


def test_a_lookup_of_a_user_leaves_no_descriptor_trapped(tmp_path):
    program = build(tmp_path, 'int main() { if (getpwnam("root")) pause(); }')
    with closing(ProcessWorld({"n1": Server([program])})) as world:
        world.reset(0)
        assert not world.kernel.hosts[0].main.low


def test_a_lone_spin_delays_no_other_node(tmp_path):
    busy = Server([build(tmp_path, SPIN)], ends=True)
    holder = Server([sys.executable, "-S", "-c", LEASE], ends=True)
    assert run(busy=busy, holder=holder)[0].count("True") == 8
