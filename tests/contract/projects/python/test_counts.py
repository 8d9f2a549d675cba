import threading

counts = {"first": 0, "second": 0}
lock = threading.Lock()


def read(name):
    return counts[name]


def write(name, value):
    counts[name] = value


def bump():
    seen = read("first")
    write("first", seen + 1)
    with lock:
        seen = read("second")
        write("second", seen + 1)


def test_counts():
    threads = [threading.Thread(target=bump) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert counts["first"] == 2
    assert counts["second"] == 2
