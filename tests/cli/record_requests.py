"""Two clients of tests/cli/recordings/accounts.py, recorded: record_requests.py PORT FILE lost|kept.

lost: both pay in at once, and a deposit is lost.  kept: one after the other.  It made the files beside that
program.
"""

from __future__ import annotations

import asyncio
import json
import sys
from datetime import UTC, datetime
from pathlib import Path

import httpx


async def record(port: int, how: str) -> list[dict]:
    entries = []

    async def ask(client, method, path, body=None):
        sent = datetime.now(UTC)
        answer = await client.request(method, path, json=body)
        ended = datetime.now(UTC)
        asked = {"method": method, "url": str(answer.request.url), "headers": []}
        if body is not None:
            asked["postData"] = {"mimeType": "application/json", "text": json.dumps(body)}
        content = {"size": len(answer.content), "mimeType": "application/json", "text": answer.text}
        entry = {
            "startedDateTime": sent.isoformat(),
            "time": (ended - sent).total_seconds() * 1000,
            "request": asked,
            "response": {"status": answer.status_code, "headers": [], "content": content},
        }
        entries.append(entry)
        return answer.json()

    at = {"base_url": f"http://127.0.0.1:{port}", "trust_env": False}
    async with httpx.AsyncClient(**at) as ann, httpx.AsyncClient(**at) as bob:
        path = f"/accounts/{(await ask(ann, 'POST', '/accounts', {'balance': 100}))['id']}"
        await asyncio.gather(ask(ann, "GET", path), ask(bob, "GET", path))
        first = ask(ann, "POST", f"{path}/deposits", {"amount": 10})
        second = ask(bob, "POST", f"{path}/deposits", {"amount": 5})
        if how == "lost":
            await asyncio.gather(first, second)
        else:
            await first
            await second
        await ask(ann, "GET", path)
    return entries


if __name__ == "__main__":
    rows = ",\n".join(map(json.dumps, asyncio.run(record(int(sys.argv[1]), sys.argv[3]))))
    Path(sys.argv[2]).write_text(f'{{"log": {{"version": "1.2", "entries": [\n{rows}\n]}}}}\n')
