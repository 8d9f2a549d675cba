import os

import pytest
from httpx import ASGITransport, AsyncClient
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from wallet import Account, Base, Price, app, get_session

pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture
async def client(tmp_path):
    engine = create_async_engine(os.environ.get("WALLET_DB", f"sqlite+aiosqlite:///{tmp_path}/db"))
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    async with engine.connect() as connection:
        outer = await connection.begin()
        session = AsyncSession(bind=connection, join_transaction_mode="create_savepoint")
        session.add_all(
            [Account(id=1, balance=100), Account(id=2, balance=100), Price(id=1, amount=30)]
        )
        await session.commit()
        app.dependency_overrides[get_session] = lambda: session
        async with AsyncClient(transport=ASGITransport(app), base_url="http://test") as made:
            yield made
        await session.close()
        await outer.rollback()
    await engine.dispose()


@pytest.mark.parametrize("paths", ["/buy/1", "/buy-locked/1", "/deposit/1", "/move/1/2 /move/2/1"])
async def test_succeeds(client, paths):
    for path in paths.split():
        assert (await client.post(path)).status_code == 200
