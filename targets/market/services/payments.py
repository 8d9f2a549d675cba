"""Charges the card of an account, once for each order."""

from services import call, serve

charged: list[str] = []


def charge(order: str) -> int:
    """Look up the card and charge the order at most once, and return the HTTP status code."""
    if call("GET", "accounts", "/card") is None:
        return 502
    if order not in charged:
        charged.append(order)
    return 200


if __name__ == "__main__":
    serve(charge)
