"""Logins, corrected requests and the order of pairs, against small servers written as functions."""

from __future__ import annotations

import base64
import json
from types import SimpleNamespace
from urllib.parse import parse_qs

import pytest

from demi.core.errors import UsageError
from demi.history.serial import HttpResult, ServiceRun
from demi.importers.http_session import HttpSession
from demi.webapp.accesses import sql_accesses
from demi.webapp.backend import Observation
from demi.webapp.funnel import LoginError, describe_start
from demi.webapp.ordering import Ordering
from demi.webapp.probing import Outcome, Prober
from demi.webapp.requests.catalog import Catalog
from demi.webapp.requests.login import parse_headers
from tests.webapp.test_api_documents import TEXT, fields, with_body


def prober_of(document, server, **options):
    """`server(state, method, path, headers, body)` returns a status, content, headers and SQL."""

    def observe(scenario):
        session, state, results, statements = HttpSession(), {}, [], []
        for number, request in enumerate((*scenario.first, *scenario.at_once)):
            method, path, headers, body = session.build_request(request)
            status, content, *more = server(state, method, path, headers, body.decode())
            returned, statements = (*more, {}, [])[0], more[1] if len(more) > 1 else []
            data = (content if isinstance(content, str) else json.dumps(content)).encode()
            heard = session.record_response(request, status, returned, data, number)
            results.append(HttpResult(request["operation"], status, heard))
        count = len(scenario.first)
        accesses = tuple(access for sql in statements for access in sql_accesses(sql, True))
        return Observation(ServiceRun(tuple(results[:count]), tuple(results[count:]), ()), accesses)

    return Prober(Catalog(document, **options), SimpleNamespace(observe=observe))


def outcome_of(prober, name):
    return prober.probe(prober.catalog.by_name[name]).outcome


def secured(scheme):
    paths = {
        "/users/login": {
            "post": {**with_body(fields(user=fields(email=TEXT, password=TEXT))), "responses": {}}
        },
        "/notes": {"post": {"security": [{"way": []}], "responses": {}}},
    }
    return {"paths": paths, "components": {"securitySchemes": {"way": scheme}}}


BASIC = "Basic " + base64.b64encode(b"ann@x.org:pw").decode()


@pytest.mark.parametrize(
    ("scheme", "proof"),
    [
        ({"type": "http", "scheme": "bearer"}, "Bearer t0k"),
        ({"type": "apiKey", "in": "header", "name": "Authorization"}, "Token t0k"),
        ({"type": "apiKey", "in": "header", "name": "X-Key"}, "'x-key': 't0k'"),
        ({"type": "apiKey", "in": "query", "name": "key"}, "?key=t0k"),
        ({"type": "apiKey", "in": "cookie", "name": "sid"}, "sid=t0k"),
        ({"type": "http", "scheme": "basic"}, BASIC),
        (
            {"type": "oauth2", "flows": {"password": {"tokenUrl": "https://x.org/oauth"}}},
            "Bearer password",
        ),
        (
            {"type": "oauth2", "flows": {"clientCredentials": {"tokenUrl": "/oauth"}}},
            "Bearer client_credentials",
        ),
    ],
)
def test_each_security_scheme_is_followed(scheme, proof):
    def server(state, method, path, headers, body):
        if path == "/oauth":
            return (
                (200, {"access_token": parse_qs(body)["grant_type"][0]})
                if "pw" in body
                else (401, {})
            )
        if path == "/users/login":
            is_right = json.loads(body) == {"user": {"email": "ann@x.org", "password": "pw"}}
            return (200, {"user": {"token": "t0k"}}) if is_right else (401, {})
        return (201, {}) if proof in f"{path} {headers}" else (401, {})

    prober = prober_of(secured(scheme), server, users=[("ann@x.org", "pw")])
    assert outcome_of(prober, "POST /notes") == Outcome.ACCEPTED


def test_a_token_is_obtained_with_basic_authentication():
    def server(state, method, path, headers, body):
        if path == "/tokens":
            return (200, {"access_token": "t0k"}) if BASIC in headers.values() else (401, {})
        return (201, {}) if "Bearer t0k" in headers.values() else (401, {})

    document = secured({"type": "http", "scheme": "bearer"})
    document["components"]["securitySchemes"]["basic"] = {"type": "http", "scheme": "basic"}
    document["paths"]["/tokens"] = {"post": {"security": [{"basic": []}], "responses": {}}}
    del document["paths"]["/users/login"]
    prober = prober_of(document, server, users=[("ann@x.org", "pw")])
    assert outcome_of(prober, "POST /notes") == Outcome.ACCEPTED


def test_a_given_header_is_sent_and_a_malformed_one_is_refused():
    def server(state, method, path, headers, body):
        return (201, {}) if headers.get("x-key") == "a: b" else (401, {})

    document = secured({"type": "openIdConnect"})
    prober = prober_of(document, server, headers=parse_headers("X-Key: a: b\n"))
    assert outcome_of(prober, "POST /notes") == Outcome.ACCEPTED
    with pytest.raises(UsageError) as raised:
        parse_headers("secret")
    assert "secret" not in str(raised.value)


PAGES = {
    "x-pages": True,
    "paths": {path: {"get": {}, "post": {}} for path in ("/login", "/boards/{key}/edit")},
}
FORM = (
    '<form method="post"><input type="hidden" name="_token" value="{}">{}<button>Go</button></form>'
)


def site(state, method, path, headers, body):
    form, cookies = parse_qs(body), headers.get("cookie", "")
    login_form = FORM.format("one", '<input name="login"><input type="password" name="secret">')
    if path == "/login" and method == "GET":
        return 200, login_form, {"set-cookie": "visit=1; Path=/"}
    if path == "/login":
        is_right = (
            form == {"_token": ["one"], "login": ["ann"], "secret": ["pw"]} and cookies == "visit=1"
        )
        return (
            (302, "", {"location": "/", "set-cookie": "user=ann"})
            if is_right
            else (200, login_form)
        )
    if cookies != "visit=1; user=ann":
        return 302, "", {"location": "/login?next=/"}
    if path == "/":
        return 200, '<a href="/boards/x7/edit">edit</a>'
    if method == "GET":
        select = '<select name="owner"><option value="">none<option value="9">ann</select>'
        return (200, FORM.format("two", select)) if path == "/boards/x7/edit" else (404, "")
    statements = (
        ["UPDATE boards SET owner = 9"] if form == {"_token": ["two"], "owner": ["9"]} else []
    )
    return 200 if path == "/boards/x7/edit" else 404, "<html>", {}, statements


def test_a_user_logs_in_follows_links_and_fills_in_forms():
    prober = prober_of(PAGES, site, users=[("ann", "pw")])
    assert outcome_of(prober, "POST /boards/{key}/edit") == Outcome.WROTE


def test_a_form_that_is_shown_again_is_a_failed_login():
    prober = prober_of(PAGES, site, users=[("ann", "wrong")])
    with pytest.raises(LoginError):
        describe_start(Ordering(prober))


def test_a_request_is_corrected_from_the_error_messages():
    def server(state, method, path, headers, body):
        given = json.loads(body)
        errors = {"colour": ["Not a valid choice."]} if "colour" in given else {}
        if "tags" not in given:
            errors["tags"] = ["This field is required."]
        elif not isinstance(given["tags"], list):
            errors["tags"] = ['Expected a list of items but got type "str".']
        return (400, errors) if errors else (201, {})

    prober = prober_of({"paths": {"/notes": {"post": with_body(fields(colour=TEXT))}}}, server)
    assert outcome_of(prober, "POST /notes") == Outcome.ACCEPTED


def test_a_field_is_retyped_from_a_sentence_in_an_error_page():
    def server(state, method, path, headers, body):
        is_valid = isinstance(json.loads(body).get("parent"), int)
        return (201, {}) if is_valid else (400, "<p>parent must be an integer or null</p>")

    prober = prober_of({"paths": {"/notes": {"post": with_body(fields(parent=TEXT))}}}, server)
    assert outcome_of(prober, "POST /notes") == Outcome.ACCEPTED


@pytest.mark.parametrize(
    ("extension", "refusal"),
    [("zip", "Bad filename"), ("gif", "Upload a valid image."), ("json", "not a JSON file")],
)
def test_a_refused_upload_is_repeated_with_other_branches_and_file_types(extension, refusal):
    def server(state, method, path, headers, body):
        if "\r\nstore\r\n" not in body:
            return 400, "there is nothing to do"
        return (201, {}) if f'filename="content.{extension}"' in body else (400, refusal)

    action = {"enum": ["list", "remove", "verify", "store"], "x-selects": True}
    schema = fields(action=action, content={"type": "string", "format": "binary"})
    upload = {"requestBody": {"content": {"multipart/form-data": {"schema": schema}}}}
    prober = prober_of({"paths": {"/files": {"post": upload}}}, server)
    assert outcome_of(prober, "POST /files") == Outcome.ACCEPTED


def library(state, method, path, headers, body):
    state[path] = state.get(path, 0) + 1
    statements = {
        "/loans": ["INSERT INTO lent SELECT id FROM books"],
        "/withdrawals": ["SELECT 1 FROM lent", "DELETE FROM books"],
        "/quota": ["SELECT count(*) FROM uses", "INSERT INTO uses DEFAULT VALUES"],
        "/visit": ["SELECT n FROM visits", "UPDATE visits SET n = 1"],
    }.get(path, [f"INSERT INTO {path[1:]} DEFAULT VALUES"])
    return 400 if path == "/quota" and state[path] > 5 else 200, {}, {}, statements


def library_ordering(others):
    names = [*(f"t{index}" for index in range(others)), "loans", "withdrawals", "quota"]
    paths = {f"/{name}": {"post": {}} for name in names} | {"/visit": {"get": {}}}
    return Ordering(prober_of({"paths": paths}, library))


def test_conflicting_pairs_and_the_last_free_place_come_before_all_other_pairs():
    ordering = library_ordering(10)
    visits = [ordering.visit(index) for index in range(19)]
    full = {
        (visit.pair.first.path, visit.pair.second.path, visit.pair.repeats)
        for visit in visits
        if visit.schedules > 1
    }
    assert full == {
        ("/quota", "/quota", 0),
        ("/quota", "/quota", 4),
        ("/visit", "/visit", 0),
        ("/loans", "/withdrawals", 0),
    }
    index = 0
    while not ordering.pass_length:
        index += 1
        ordering.visit(index)
    pairs = {
        frozenset((visit.pair.first, visit.pair.second))
        for visit in map(ordering.visit, range(index))
    }
    assert len(pairs) == 14 * 15 // 2  # none is dropped


def test_the_first_run_needs_one_probe_however_many_operations_there_are():
    ordering = library_ordering(1000)
    ordering.scenario_for_seed(0)
    assert ordering.prober.runs == 1


def test_accounts_without_a_login_operation_are_tried_with_basic_authentication():
    paths = {
        "/accounts": {"post": {**with_body(fields(data=fields(password=TEXT))), "responses": {}}},
        "/notes": {"post": {"responses": {}}},
    }

    def server(state, method, path, headers, body):
        if path == "/accounts":
            account = json.loads(body)["data"]
            if "id" not in account:
                return 400, {}
            state["account"] = "{id}:{password}".format(**account)
            return 201, {}
        given = base64.b64decode(headers.get("authorization", " ").partition(" ")[2]).decode()
        return (200 if given == state.get("account") else 401), {}

    assert outcome_of(prober_of({"paths": paths}, server), "POST /notes") == Outcome.ACCEPTED
