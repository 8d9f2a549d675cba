"""TLS between Python nodes: readable messages, and the certificate errors of a real handshake."""

from __future__ import annotations

import asyncio
import ssl
import subprocess
from pathlib import Path

import pytest

from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

pytestmark = pytest.mark.needs("openssl")
SELF_SIGNED, WRONG_NAME = 18, 62  # OpenSSL's verification codes


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    """Self-signed certificates with their keys, by the name that each is valid for."""
    folder = tmp_path_factory.mktemp("certificates")
    for name in ("api", "other"):
        command = (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
            f" -subj /CN={name} -addext subjectAltName=DNS:{name} -keyout {name}.key -out {name}.crt"
        )
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
        both = (folder / f"{name}.crt").read_text() + (folder / f"{name}.key").read_text()
        (folder / f"{name}.pem").write_text(both)
    return {name: str(folder / f"{name}.pem") for name in ("api", "other")}


def finish(world):
    """Run to the end, and return the labels of all events."""
    labels = []
    try:
        while enabled := world.enabled():
            labels.append(world.label(enabled[0]))
            assert world.step(enabled[0]).failure is None
    finally:
        world.close()
    return labels


def verification_code(error):
    while error is not None and not isinstance(error, ssl.SSLCertVerificationError):
        error = error.__cause__ or error.__context__
    return error and error.verify_code


async def with_streams(context):
    reader, writer = await asyncio.open_connection("api", 443, ssl=context)
    assert writer.get_extra_info("peercert")["subjectAltName"] == (("DNS", "api"),)
    writer.write(b"GET /scheme HTTP/1.1\r\nhost: api\r\nconnection: close\r\n\r\n")
    return (await reader.read()).rpartition(b"\n")[2].decode()


async def with_httpx(context):
    async with pytest.importorskip("httpx").AsyncClient(verify=context) as client:
        return (await client.get("https://api/scheme")).text


async def with_blocking_urllib(context):
    from urllib.request import urlopen

    return await asyncio.to_thread(
        lambda: urlopen("https://api/scheme", context=context).read().decode()
    )


CASES = [("api", "api", "https"), ("api", "other", SELF_SIGNED), ("other", "other", WRONG_NAME)]


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("fetch", [with_streams, with_httpx, with_blocking_urllib])
@pytest.mark.parametrize(("served", "trusted", "expected"), CASES)
def test_asyncio_clients_verify_the_server(certificates, fetch, served, trusted, expected):
    web = pytest.importorskip("aiohttp.web")
    pytest.importorskip("httpx")
    results = []

    async def api(host):
        async def scheme(request):
            return web.Response(text=request.scheme)

        # A file that exists only on the node's disk works too.
        Path("/tmp/served.pem").write_text(Path(certificates[served]).read_text())
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain("/tmp/served.pem")
        app = web.Application()
        app.router.add_get("/scheme", scheme)
        runner = web.AppRunner(app)
        await runner.setup()
        await web.TCPSite(runner, "0.0.0.0", 443, ssl_context=context).start()

    async def client(host):
        await asyncio.sleep(0.1)
        try:
            results.append(await fetch(ssl.create_default_context(cafile=certificates[trusted])))
        except Exception as error:
            results.append(verification_code(error) or repr(error))

    labels = finish(AsyncioWorld({"api": Service(api), "client": Service(client)}, threads=True))
    assert results == [expected]
    assert ("GET /scheme" in labels) == (expected == "https")


@pytest.mark.parametrize("presents", [True, False])
def test_a_server_can_require_a_client_certificate(certificates, presents):
    seen = []

    async def api(host):
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=certificates["other"])
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_cert_chain(certificates["api"])
        context.set_alpn_protocols(["mine"])

        def connected(reader, writer):
            tls = writer.get_extra_info("ssl_object")
            seen.append((tls.getpeercert()["subjectAltName"], tls.selected_alpn_protocol()))

        await asyncio.start_server(connected, "0.0.0.0", 443, ssl=context)

    async def client(host):
        await asyncio.sleep(0.1)
        context = ssl.create_default_context(cafile=certificates["api"])
        context.set_alpn_protocols(["h2", "mine"])
        if presents:
            context.load_cert_chain(certificates["other"])
        try:
            host.state = await asyncio.open_connection("api", 443, ssl=context)
        except ssl.SSLError as error:
            seen.append(error.reason)

    finish(AsyncioWorld({"api": Service(api), "client": Service(client)}))
    refused = "TLSV13_ALERT_CERTIFICATE_REQUIRED"
    assert seen == [((("DNS", "other"),), "mine") if presents else refused]


THREADED = """
import http.server, ssl, time, urllib.request

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("content-length", "5")
        self.end_headers()
        self.wfile.write(b"https" if self.connection.version() else b"plain")

def api():
    server = http.server.HTTPServer(("", 443), Handler)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain({served!r})
    server.socket = context.wrap_socket(server.socket, server_side=True)
    server.handle_request()

def client():
    time.sleep(0.1)
    try:
        context = ssl.create_default_context(cafile={trusted!r})
        print(urllib.request.urlopen("https://api/scheme", context=context).read().decode())
    except OSError as error:
        print(error.reason.verify_code)
"""


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(("served", "trusted", "expected"), CASES)
def test_threaded_programs_verify_the_server(tmp_path, certificates, served, trusted, expected):
    path = tmp_path / "secure.py"
    path.write_text(THREADED.format(served=certificates[served], trusted=certificates[trusted]))
    world = ThreadsWorld({name: Program(f"{path}:{name}") for name in ("api", "client")})
    lines = []
    try:
        world.reset(0)
        while enabled := world.enabled():
            lines += world.step(enabled[0]).log
    finally:
        world.close()
    assert f"stdout: {expected}" in lines
