"""The defect: a few turns of the event loop are taken to be enough for loopback data to arrive."""

import asyncio
import socket


async def main():
    with socket.create_server(("127.0.0.1", 0)) as server:
        client = socket.create_connection(server.getsockname())
        reader, _writer = await asyncio.open_connection(sock=server.accept()[0])
    line = asyncio.ensure_future(reader.readline())
    client.sendall(b"hello\n")
    for _ in range(10):
        await asyncio.sleep(0)
    assert line.done()


asyncio.run(main())
