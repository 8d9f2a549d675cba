"""Takes an order: asks what it costs, has it charged, and puts it into the queue for the worker."""

from services import call, redis, serve


def place(order: str) -> int:
    """Price, charge and enqueue an order, and return the HTTP status code."""
    if (
        call("GET", "catalog", "/price") is None
        or call("POST", "payments", f"/charge/{order}") is None
    ):
        return 502
    redis("LPUSH", "waiting", order)
    return 200


if __name__ == "__main__":
    serve(place)
