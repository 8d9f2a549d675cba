"""What routes and handlers say of requests, and that these reach the handlers."""

from __future__ import annotations

import importlib
import sys
import types
from pathlib import Path

import pytest

from demi.engine.loader import load_target
from demi.engine.settings import read_configuration
from demi.webapp.routes import document_of

pytest.importorskip("starlette")

NOTES = """
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.responses import JSONResponse
from starlette.routing import Host, Mount, Route

notes = {}

class Parsed:
    def __init__(self, app):
        self.app = app
    async def __call__(self, scope, receive, send):
        if scope["type"] == "http":
            message = await receive()
            import json
            scope["body"] = json.loads(message["body"] or b"null")
        await self.app(scope, receive, send)

def add(request):
    if not request["body"].get("title"):
        return JSONResponse("a title is missing", 400)
    notes[len(notes) + 1] = {"title": request["body"]["title"]}
    return JSONResponse({"id": len(notes)})

def change(request):
    if not request["body"]:
        return JSONResponse("empty", 400)
    number = request.path_params["number"]
    notes[number] = {**notes[number], **request["body"]}
    return JSONResponse(notes[number])

routes = [Route("/add", add, methods=["POST"]), Route("/{number:int}", change, methods=["PATCH"])]
app = Starlette(
    routes=[Host("{any}.localhost", Starlette(routes=[Mount("/notes", routes=routes)]))],
    middleware=[Middleware(Parsed)],
)
"""


def test_a_starlette_application_with_hosts_and_parsed_bodies(tmp_path, monkeypatch) -> None:
    (tmp_path / "notes_app.py").write_text(NOTES)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    notes_app = importlib.import_module("notes_app")
    monkeypatch.delitem(sys.modules, "notes_app")

    paths = document_of(notes_app.app)["paths"]
    title = {"type": "object", "properties": {"title": {"type": "string"}}, "required": ["title"]}
    body = {"content": {"application/json": {"schema": title}}}
    assert {
        (path, method): (one["x-host"], one["requestBody"])
        for path, methods in paths.items()
        for method, one in methods.items()
    } == {
        ("/notes/add", "post"): ("www.localhost", body),
        ("/notes/{number}", "patch"): ("www.localhost", body),
    }
    target = load_target("notes_app:app", read_configuration(tmp_path)).target
    assert target.scope is not None
    ordering = target.scope.ordering(dict(target.defaults))
    target.scope.before(dict(target.defaults))
    assert [probe.outcome for probe in ordering.prober.probes.values()] == ["accepted"] * 2


TABLES = "CREATE TABLE coupons (code TEXT PRIMARY KEY, cents INTEGER)"


def test_a_field_that_becomes_a_number_later_is_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "shop.py").write_text("CREATE = 'create table coupons (code text, cents integer)'")
    shop = types.ModuleType("shop")
    shop.__file__ = str(tmp_path / "shop.py")
    monkeypatch.setitem(sys.modules, "shop", shop)
    app = pytest.importorskip("flask").Flask(__name__)

    @app.post("/coupons")
    def add() -> str:
        from flask import request

        data = request.get_json()
        code, uses = data["code"], data.get("uses")
        worth = data.get("worth") or 5
        statement = "INSERT INTO coupons (code, cents) VALUES (?, ?)", (code, data["cents"])
        return str(statement) * int(uses or 1) if worth > 3 else ""

    add.__module__ = "shop"
    body = document_of(app)["paths"]["/coupons"]["post"]["requestBody"]["content"]
    fields = body["application/json"]["schema"]["properties"]
    assert {name: one["type"] for name, one in fields.items()} == {
        "code": "string",
        "uses": "integer",
        "worth": "integer",
        "cents": "integer",
    }


def test_choices_lists_and_uploads_are_inferred_from_a_handler():
    from flask import Flask, request

    app = Flask(__name__)

    @app.post("/studies")
    def create():
        directions = [entry.lower() for entry in request.json.get("directions", [])]
        state, name = request.json["state"], request.json["name"]
        is_valid = all(entry in ("min", "max") for entry in directions)
        return {"ok": is_valid and state not in ("open", "done") and name in ("root", "admin")}

    @app.post("/uploads")
    def upload():
        return request.files["report"].read()

    paths = document_of(app)["paths"]
    studies, uploads = (
        paths[path]["post"]["requestBody"]["content"] for path in ("/studies", "/uploads")
    )
    assert studies["application/json"]["schema"]["properties"] == {
        "directions": {"type": "array", "items": {"enum": ["min", "max"]}},
        "state": {"enum": ["open", "done"]},
        "name": {"type": "string"},
    }
    assert uploads["multipart/form-data"]["schema"]["properties"]["report"]["format"] == "binary"
