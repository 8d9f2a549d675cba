"""The shop's customers, who remember what the shop told them."""

from __future__ import annotations

from demi.targets.shop.json_http import Client


class Buyer:
    """A customer of the shop.

    Attributes:
        orders: The state of each order, as the shop reported it.
        cart: The items that the shop confirmed.
        missing: The orders that the shop could not find.
    """

    def __init__(self, name: str) -> None:
        self.orders: dict[str, str] = {}
        self.cart: list[str] = []
        self.missing: list[str] = []
        self._name = name
        self._client = Client()

    async def buy(self, then: str) -> None:
        """Buy a pen. If that succeeds, `then` says whether to `track` or `cancel` the order."""
        order = f"{self._name}-{len(self.orders) + 1}"
        self.orders[order] = "asked"
        status, answer = await self._client.ask("POST", f"web/buy/{self._name}/{order}")
        if status != 200:
            return
        self.orders[order] = answer["state"]
        if answer["state"] == "bought" and then == "track":
            status, _ = await self._client.ask("GET", f"web/orders/{order}")
            if status == 404:
                self.missing.append(order)
        elif answer["state"] == "bought" and then == "cancel":
            await self._client.ask("POST", f"web/cancel/{order}")

    async def put(self, item: str) -> None:
        """Add an item to the cart, and remember it if the shop confirms."""
        status, answer = await self._client.ask("POST", f"web/cart/{self._name}/{item}")
        if status == 200 and answer["put"]:
            self.cart.append(item)

    async def look(self) -> None:
        """Request the price from the catalog."""
        await self._client.ask("GET", "catalog/price")

    async def leave(self) -> None:
        """Close this buyer's account."""
        await self._client.ask("DELETE", f"accounts/{self._name}")

    async def reprice(self, price: int) -> None:
        """Set a new price in the stock service."""
        await self._client.ask("POST", "stock/price", {"price": price})
