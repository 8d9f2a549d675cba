"""Serve the applications, and send each one request, as a test suite in any language would."""

import logging
import threading
from http.client import HTTPConnection

from app import app
from werkzeug.serving import make_server

logging.disable()
server = make_server("127.0.0.1", 0, app, threaded=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
for name in sorted(app.view_functions.keys() - {"static"}):
    connection = HTTPConnection("127.0.0.1", server.port, timeout=600)
    connection.request("POST", f"/{name}")
    assert connection.getresponse().status < 400
