"""Wrong: a shared buffer makes a handler crash; a catch-all turns that into 503."""

import asyncio

from fastapi import FastAPI
from fastapi.responses import JSONResponse

app = FastAPI()


scratch = {}


@app.exception_handler(KeyError)
def broken(request, error):
    return JSONResponse({"detail": "unavailable"}, 503)


@app.post("/render")
async def render(text: str):
    scratch["text"] = text
    await asyncio.sleep(0.01)
    return {"length": len(scratch.pop("text"))}
