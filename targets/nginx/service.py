"""A payment service that counts each POST request as one payment."""

from http.server import BaseHTTPRequestHandler, HTTPServer


class Payments(BaseHTTPRequestHandler):
    """An HTTP handler that counts payments."""

    taken = 0

    def do_POST(self) -> None:
        """Count one payment, print the total and respond with 204."""
        self.rfile.read(int(self.headers["Content-Length"]))
        Payments.taken += 1
        print("paid", Payments.taken, flush=True)
        self.send_response(204)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Suppress the access log, which would clutter traces."""


HTTPServer(("", 8000), Payments).serve_forever(1000)
