"""An HTTPS server, `https.py serve VERSION CIPHERS`, and a client that gets the paths of its input lines."""

import http.client
import http.server
import ssl
import sys


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = b"x" * int(self.path[1:])
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if sys.argv[1] == "serve":
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("cert.pem", "key.pem")
    context.maximum_version = ssl.TLSVersion[sys.argv[2]]
    context.set_ciphers(sys.argv[3])
    server = http.server.HTTPServer(("", 8443), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever(1000)
context = ssl.create_default_context(cafile="cert.pem")
context.set_ciphers("ALL")
connection = http.client.HTTPSConnection("web", 8443, context=context)
for path in sys.stdin:
    connection.request("GET", path.strip())
    response = connection.getresponse()
    print(response.status, response.read().count(b"x"), flush=True)
