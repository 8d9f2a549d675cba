from dataclasses import dataclass

import store
from litestar import Litestar, post


@dataclass
class Item:
    stock: int


@post("/items", sync_to_thread=True)
def create(data: Item) -> dict[str, int]:
    return store.create(data.stock)


@post("/items/{item_id:int}/buy", sync_to_thread=True)
def buy(item_id: int) -> dict[str, int]:
    return store.buy(item_id)


app = Litestar([create, buy])
