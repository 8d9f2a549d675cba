"""A FastAPI service on Redis, with Starlette's client."""

import os

import pytest
import redis
import redis.asyncio
from fastapi import FastAPI
from fastapi.testclient import TestClient

store = redis.Redis(unix_socket_path=os.environ["REDIS_SOCKET"])
async_store = redis.asyncio.Redis(unix_socket_path=os.environ["REDIS_SOCKET"])
app = FastAPI()


@app.post("/racy")
async def racy():
    await async_store.set("racy:1", int(await async_store.get("racy:1") or 0) + 1)


@app.post("/locked")
def locked():
    with store.lock("lock", sleep=0.01):
        store.set("locked:1", int(store.get("locked:1") or 0) + 1)


@app.post("/pipeline")
def pipeline():
    store.pipeline().incr("hits").sadd("seen", "x").execute()


@pytest.fixture(scope="module")
def client():
    with TestClient(app) as made:
        yield made


@pytest.mark.parametrize("path", ["/racy", "/locked", "/pipeline"])
def test_counts(client, path):
    assert client.post(path).status_code == 200
