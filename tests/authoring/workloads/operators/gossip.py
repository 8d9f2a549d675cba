"""A set whose servers take every request, and copy each other's journals.

gossip.py DEFECT PEER...
"""

import _thread
import contextlib
import os
import signal
import socket
import sys
import time

PORT = 7071


def ask(host, *request, timeout=2):
    with socket.create_connection((host, PORT), timeout) as connection:
        connection.sendall(repr(request).encode())
        return eval(connection.makefile().read())


def add(host, value):
    ask(host, "write", value)


def remove(host, value):
    ask(host, "write", -value)


def read(host):
    return ask(host, "read")


def ask_majority(addresses, *request):
    replies = []
    for host in addresses.values():
        with contextlib.suppress(OSError, SyntaxError):
            replies.append(ask(host, *request, timeout=0.3))
    assert 2 * len(replies) > len(addresses), "no majority"
    return replies


def add_to_majority(addresses, value):
    ask_majority(addresses, "write", value)


def read_from_majority(addresses):
    """Repairs what a server lacks, which conceals a loss on a single one."""
    values = sorted({value for reply in ask_majority(addresses, "read") for value in reply})
    ask_majority(addresses, "write", *values)
    return values


def compact(host):
    ask(host, "compact")


def rewrite(host):
    ask(host, "rewrite")


def admit(host):
    ask(host, "write", 0)


def expel(addresses):
    try:
        ask(addresses["n2"], "exit")
    except SyntaxError, ConnectionRefusedError:
        return


def hang():
    time.sleep(1000)


def save(name, entries, mode):
    with open(name, mode) as file:
        print(*entries, file=file, flush=True)
        if sys.argv[1] != "never syncs":
            os.fsync(file.fileno())


class Store:
    """A negative entry of the journal removes a value, and 0 admits the server `spare`."""

    def __init__(self, defect, peers):
        self.defect, self.peers = defect, peers
        save("journal", [], "a")
        with open("journal") as file:
            self.entries = [*map(int, file.read().split())]
        self.loaded, self.name = len(self.entries), socket.gethostname()

    def write(self, *entries):
        if new := [entry for entry in entries if entry not in self.entries]:
            forgets = self.defect == "forgets removals"
            save("journal", [entry for entry in new if entry > 0 or not forgets], "a")
            self.entries += new

    def read(self):
        if self.defect == "needs all" and self.name == "n2":
            ask(self.peers[0], "journal", self.name, timeout=0.5)
        return [entry for entry in self.entries if entry > 0 and -entry not in self.entries]

    def journal(self, peer):
        if self.defect == "sends no history" and peer == "spare" and 0 in self.entries:
            return self.entries[self.entries.index(0) :]
        return self.entries

    def compact(self):
        name = "journal" if self.defect == "compacts in place" else "draft"
        save(name, [], "w")
        time.sleep(1.5)
        save(name, self.entries, "w")
        os.rename(name, "journal")

    def rewrite(self):
        """Takes one step, and only a crash during its third sync can lose anything."""
        save("backup", self.entries, "w")
        save("draft", self.entries, "w")
        if self.defect == "removes before it renames":
            os.remove("journal")
        save("backup", [], "w")
        os.rename("draft", "journal")

    def exit(self):
        os._exit(1)

    def shut_down(self, *_):
        if self.defect == "saves only news":
            save("journal", self.entries[self.loaded :], "w")
        time.sleep(0.5)
        os._exit(3)

    def copy_journals(self):
        while self.peers:
            time.sleep(1)
            for peer in self.peers:
                try:
                    entries = ask(peer, "journal", self.name, timeout=0.5)
                except OSError, SyntaxError:
                    continue
                is_blank = self.defect == "copies only at first" and not self.loaded
                self.write(*entries[-4 * is_blank :] if self.is_late else entries)

    def serve(self):
        self.is_late = time.monotonic() > 2
        if self.name == "spare" and 0 not in self.entries:
            if 0 not in ask(self.peers[0], "journal", self.name):
                sys.exit("not admitted")
            self.write(0)
        signal.signal(signal.SIGTERM, self.shut_down)
        _thread.start_new_thread(self.copy_journals, ())
        listener = socket.create_server(("", PORT))
        while True:
            with listener.accept()[0] as client:
                try:
                    client.settimeout(0.5)
                    name, *arguments = eval(client.recv(9999))
                    client.sendall(repr(getattr(self, name)(*arguments)).encode())
                except OSError, SyntaxError:
                    pass


if __name__ == "__main__":
    Store(sys.argv[1], sys.argv[2:]).serve()
