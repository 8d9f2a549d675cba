"""The service in seats_app.py, with its seats in PostgreSQL. It does not depend on demi.

demi fuzz examples/seats_postgres_app.py:app    # needs PostgreSQL's binaries and pg8000
"""

from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException
from sqlalchemy import create_engine, text

# demi finds this URL, and runs a temporary server at that address inside the simulation.
engine = create_engine("postgresql+pg8000://cinema:cinema@localhost:54329/cinema")


@asynccontextmanager
async def lifespan(app):
    with engine.begin() as seats:
        seats.execute(text("CREATE TABLE IF NOT EXISTS seats (id serial, taken_by text)"))
    yield


app = FastAPI(lifespan=lifespan)


@app.post("/seats")
def add():
    with engine.begin() as seats:
        return {"id": seats.scalar(text("INSERT INTO seats DEFAULT VALUES RETURNING id"))}


@app.post("/seats/{seat}/book")
def book(seat: int, name: str):
    values = {"seat": seat, "name": name}
    with engine.begin() as seats:
        row = seats.execute(text("SELECT taken_by FROM seats WHERE id = :seat"), values).first()
        if row is None or row.taken_by:
            raise HTTPException(410, "taken")
        seats.execute(text("UPDATE seats SET taken_by = :name WHERE id = :seat"), values)
    return values
