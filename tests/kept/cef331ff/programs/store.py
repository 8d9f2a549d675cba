"""A store for every workload, which forgets everything in a crash. Other servers forward to the first."""
import socket
import sys

own, first = sys.argv[1:3]
items, keys, count = [], {}, 0


def apply(name, one=None, two=None):
    if name == "add":
        items.append(one)
    elif name == "remove" and one in items:
        items.remove(one)
    elif name == "all":
        return items
    elif name == "take":
        return items.pop(0) if items else None
    elif name == "put":
        keys[one] = two
    elif name == "get":
        return keys.get(one)
    elif name == "acquire":
        return keys.setdefault("owner", one) == one
    elif name == "release" and keys.get("owner") == one:
        del keys["owner"]
    elif name == "compact":
        del items[:1]
    elif name == "transact":
        reads = []
        for step, key, value in one:
            if step == "append":
                keys.setdefault(key, []).append(value)
            else:
                reads.append([*keys.get(key, [])])
        return reads


link = socket.socket(type=socket.SOCK_DGRAM)
link.bind((own, 7000))
while True:
    data, sender = link.recvfrom(65536)
    request, client = eval(data)
    count += 1
    if own != first:
        link.sendto(repr((request, sender)).encode(), (first, 7000))
    elif "busy" in sys.argv and count % 7 == 0:
        link.sendto(b"busy", client or sender)
    else:
        link.sendto(repr(apply(*request)).encode(), client or sender)
