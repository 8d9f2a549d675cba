"""Four handlers: a lost update, the same under a row lock, an atomic update, and a lock-order deadlock."""

from typing import Annotated

from fastapi import Depends, FastAPI, HTTPException
from sqlalchemy import select, update
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

app = FastAPI()


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "account"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]


class Price(Base):
    __tablename__ = "price"
    id: Mapped[int] = mapped_column(primary_key=True)
    amount: Mapped[int]


async def get_session():
    raise NotImplementedError("the tests override this")


Session = Annotated[AsyncSession, Depends(get_session)]


async def charge(session, query):
    price = await session.scalar(select(Price.amount))
    account = await session.scalar(query)
    if account.balance < price:
        raise HTTPException(402)
    account.balance -= price
    await session.commit()


@app.post("/buy/{id}")
async def buy(id: int, session: Session):
    await charge(session, select(Account).where(Account.id == id))


@app.post("/buy-locked/{id}")
async def buy_locked(id: int, session: Session):
    await charge(session, select(Account).where(Account.id == id).with_for_update())


@app.post("/deposit/{id}")
async def deposit(id: int, session: Session):
    await session.execute(
        update(Account).where(Account.id == id).values(balance=Account.balance + 5)
    )
    await session.commit()


@app.post("/move/{source}/{target}")
async def move(source: int, target: int, session: Session):
    for id, change in ((source, -1), (target, 1)):
        await session.execute(
            update(Account).where(Account.id == id).values(balance=Account.balance + change)
        )
    await session.commit()
