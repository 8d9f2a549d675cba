"""An order service built on FastAPI, SQLAlchemy and Redis. It does not depend on demi.

The targets are in orders.py and orders_installed.py.
"""

import os

import uvicorn
from fastapi import FastAPI
from redis.asyncio import Redis
from sqlalchemy import create_engine, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    key: Mapped[str]


engine = create_engine(os.environ["DATABASE_URL"])
redis = Redis.from_url(os.environ["REDIS_URL"])
app = FastAPI()


@app.post("/orders/{key}")
async def order(key: str):
    if await redis.get(key):
        return {"status": "known"}
    with Session(engine) as session:
        session.add(Order(key=key))
        session.commit()
    await redis.set(key, "done")
    return {"status": "new"}


@app.get("/orders")
async def orders():
    with Session(engine) as session:
        return list(session.scalars(select(Order.key)))


if __name__ == "__main__":
    Base.metadata.create_all(engine)
    uvicorn.run(app, host="0.0.0.0", port=8000)
