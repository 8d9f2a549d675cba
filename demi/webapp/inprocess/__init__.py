"""The backend that runs a WSGI or ASGI application inside demi's own process."""
