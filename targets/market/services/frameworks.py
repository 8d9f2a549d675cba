"""Three services on web frameworks: `orders` on FastAPI, `payments` on Flask, `accounts` on aiohttp."""

import sys


def orders() -> None:
    """Serve the orders service with FastAPI."""
    import uvicorn
    from fastapi import FastAPI, Response
    from orders import place

    app = FastAPI()

    @app.post("/orders/{order}")
    def take(order: str) -> Response:
        """Place an order, and respond with the resulting status code."""
        return Response(status_code=place(order))

    uvicorn.run(app, host="0.0.0.0", port=80, log_level="warning")


def payments() -> None:
    """Serve the payments service with Flask."""
    import flask
    import requests
    from payments import charged

    app = flask.Flask("payments")

    @app.post("/charge/<order>")
    def charge(order: str) -> tuple[str, int]:
        """Look up the card and charge the order, at most once."""
        if not requests.get("http://accounts/card", timeout=5).ok:
            return "", 502
        if order not in charged:
            charged.append(order)
        return "", 200

    app.run("0.0.0.0", 80)


def accounts() -> None:
    """Serve the accounts service with aiohttp."""
    from aiohttp import web

    async def look(request: web.Request) -> web.Response:
        """Respond with the fixed card and address of the only account."""
        return web.json_response({"card": "4000", "address": "Harbour 1"})

    app = web.Application()
    app.router.add_get("/{what}", look)
    web.run_app(app, host="0.0.0.0", port=80, print=None)


{"orders": orders, "payments": payments, "accounts": accounts}[sys.argv[1]]()
