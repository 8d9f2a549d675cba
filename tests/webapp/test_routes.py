"""What routes and handlers say of requests, and that these reach the handlers."""

from __future__ import annotations

import importlib
import sys
import types
from pathlib import Path

import pytest

from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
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


@pytest.mark.slow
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


@pytest.mark.slow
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


def body_fields(operation) -> dict:
    (media,) = operation["requestBody"]["content"].values()
    return media["schema"]["properties"]


class requires:
    def __init__(self, parameter):
        self.parameter = parameter

    def __call__(self, view):
        def checked(owner, req):
            return view(owner, req) if self.parameter in req.args else None

        return checked


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("naming", ["object", "method", "table"])
def test_the_map_of_a_plain_werkzeug_application_is_read_behind_middleware(naming):
    from werkzeug.middleware.proxy_fix import ProxyFix
    from werkzeug.routing import Map, Rule

    class Comments:
        def __init__(self):
            self.views = {"new": self.on_add}
            endpoint = {"object": self.on_add, "method": "add", "table": "new"}[naming]
            rule = Rule("/<any(posts,pages):kind>/<int:id>", endpoint=endpoint, methods=["POST"])
            self.urls = Map([rule])

        def __call__(self, environ, start_response):
            raise NotImplementedError

        @requires("thread")
        def on_add(self, req):
            comment = req.json
            comment["created"] = 0
            return self.verify(comment)

        def verify(self, comment):
            return comment["text"]

    (path, item), *others = document_of(ProxyFix(Comments()))["paths"].items()
    assert (path, list(item), others) == ("/{kind}/{id}", ["post"], [])
    assert {entry["name"]: entry["schema"] for entry in item["post"]["parameters"]} == {
        "kind": {"enum": ["posts", "pages"]},
        "id": {"type": "integer"},
        "thread": {"type": "string"},
    }
    assert list(body_fields(item["post"])) == ["text"]


EXPIRIES = {"1week": 7, "1day": 1}


def test_the_patterns_and_arguments_of_tornado_are_read():
    web = pytest.importorskip("tornado.web")

    class Base(web.RequestHandler):
        def post(self):
            expiry = self.get_body_argument("expiry")
            if expiry not in EXPIRIES:
                raise web.HTTPError(400)
            self.write(self.get_argument("lexer", "text", strip=False))

    class Paste(Base):
        def delete(self, slug):
            self.write(slug)

    routes = [
        (r"/\+new", Base),
        (r"/pastes/([A-Z]+)(?:#.+)?", Paste),
        (r"/any.*", Base),
        (r"/static/(.*)", web.StaticFileHandler, {"path": "."}),
    ]
    document = document_of(web.Application(routes))
    paths = document["paths"]
    assert {path: list(item) for path, item in paths.items()} == {
        "/+new": ["post"],
        "/pastes/{slug}": ["delete"],
    }
    assert list(document["x-left-out"]) == ["/any.*"]
    assert body_fields(paths["/+new"]["post"]) == {
        "expiry": {"enum": ["1day", "1week"]},
        "lexer": {"type": "string", "default": "text"},
    }


def test_a_handler_that_only_dispatches_gets_the_fields_of_its_helpers():
    import flask

    app = flask.Flask(__name__)

    def store():
        return flask.request.files["content"].read(int(flask.request.args["limit"]))

    def remove():
        return flask.request.form["name"]

    @app.post("/")
    def update():
        action = flask.request.form["action"]
        if action == "store":
            result = store()
        elif action == "remove":
            result = remove()
        return result

    operation = document_of(app)["paths"]["/"]["post"]
    assert operation["parameters"] == []
    assert body_fields(operation) == {
        "action": {"enum": ["store", "remove"], "x-selects": True},
        "content": {"type": "string", "format": "binary"},
        "name": {"type": "string"},
    }


def test_the_objects_in_a_list_get_the_fields_that_a_loop_reads():
    import flask

    app = flask.Flask(__name__)

    @app.post("/orders")
    def order():
        lines = flask.request.json.get("lines", [])
        for line in lines:
            print(line["sku"], line.get("quantity"))

    lines = body_fields(document_of(app)["paths"]["/orders"]["post"])["lines"]
    assert lines["items"]["properties"] == {
        "sku": {"type": "string"},
        "quantity": {"type": "integer"},
    }
