"""What clients ask of a service with this document, and what is sent."""

from __future__ import annotations

import json
import re

import pytest

from demi.core.errors import TargetError
from demi.importers.html_forms import PASSWORD
from demi.importers.http_session import HttpSession
from demi.webapp.requests.catalog import Catalog
from demi.webapp.requests.login import users_of
from demi.webapp.scenarios import Pair, Relation, build_scenario

TEXT, NUMBER = {"type": "string"}, {"type": "integer"}


def body(**fields):
    schema = {"type": "object", "properties": fields, "required": list(fields)}
    return {"requestBody": {"content": {"application/json": {"schema": schema}}}, "responses": {}}


def at(name):
    return {"parameters": [{"name": name, "in": "path", "schema": NUMBER}], "responses": {}}


SHOP = {
    "paths": {
        "/items": {"post": body(name=TEXT, left=NUMBER), "get": {"responses": {}}},
        "/items/{item_id}": {"get": at("item_id")},
        "/items/{item_id}/buy": {"post": at("item_id")},
        "/accounts": {"post": body(owner=TEXT)},
        "/transfers": {
            "post": body(from_account=NUMBER, to_account_id=NUMBER, source_account_id=NUMBER)
        },
        "/docs": {"get": {}},
    }
}
LOGIN = {
    "paths": {
        "/users": {"post": body(email=TEXT, password=TEXT)},
        "/token": {
            "post": {
                "requestBody": {
                    "content": {
                        "application/x-www-form-urlencoded": {
                            "schema": {
                                "type": "object",
                                "properties": {"username": TEXT, "password": TEXT},
                            }
                        }
                    }
                }
            }
        },
        "/notes": {
            "post": {**body(text=TEXT), "security": [{"oauth": []}]},
            "get": {"security": [{"oauth": []}]},
        },
    },
    "components": {
        "securitySchemes": {
            "oauth": {"type": "oauth2", "flows": {"password": {"tokenUrl": "token"}}}
        }
    },
}


def scenarios(document, name, relation=Relation.IDENTICAL, variants=range(4), **options):
    """The scenarios of one operation beside itself."""
    catalog = Catalog(document, **options)
    pair = Pair(catalog.by_name[name], catalog.by_name[name], relation)
    return [build_scenario(catalog, pair, variant) for variant in variants]


def told(requests):
    return [f"{one['method']} {one['path']}" for one in requests]


def test_what_a_request_needs_comes_first():
    buys = scenarios(SHOP, "POST /items/{item_id}/buy")[0]
    assert told(buys.first) == ["POST /items"]
    assert told(buys.at_once) == ["POST /items/$0.item_id/buy"] * 2
    assert told(buys.then) == ["GET /items", "GET /items/$0.item_id"]


def test_a_transfer_goes_between_two_accounts_in_both_directions():
    two = scenarios(SHOP, "POST /transfers", Relation.DIFFERENT)
    ends = {
        tuple(
            one["body"][name].split(".")[0]
            for one in plan.at_once
            for name in ("source_account_id", "to_account_id")
        )
        for plan in two
    }
    assert ("$0", "$1", "$1", "$0") in ends or ("$1", "$0", "$0", "$1") in ends


@pytest.mark.parametrize(("source", "target"), [("src", "dst"), ("from_account", "to_account")])
def test_ends_of_a_transfer_are_things_whatever_they_are_called(source, target):
    ends = {source: NUMBER, target: NUMBER, "amount": {"type": "integer", "exclusiveMinimum": 0}}
    accounts = {"post": body(balance={"type": "integer", "minimum": 0, "default": 0})}
    accounts["post"]["requestBody"]["content"]["application/json"]["schema"]["required"] = []
    document = {"paths": {"/accounts": accounts, "/transfers": {"post": body(**ends)}}}
    plan = scenarios(document, "POST /transfers")[0]
    assert [one["body"] for one in plan.first] == [{"balance": 1}] * 2
    asked = plan.at_once[0]["body"]
    asked = [asked[source], asked[target]]
    assert asked in ([f"$0.{source}", f"$1.{target}"], [f"$1.{source}", f"$0.{target}"])


def test_who_needs_a_user_registers_and_logs_in():
    plan = scenarios(LOGIN, "POST /notes")[0]
    assert told(plan.first) == ["POST /users", "POST /token"]
    assert plan.first[0]["body"] == {"email": "ann@example.com", "password": PASSWORD}
    talk = HttpSession()
    for number, one in enumerate(plan.first):
        sent = talk.build_request(one)
        talk.record_response(
            one, 200, {}, json.dumps({"access_token": "t" * 20, "token_type": "x"}).encode(), number
        )
    assert sent[3] == b"username=ann%40example.com&password=" + PASSWORD.encode()
    assert talk.build_request(plan.at_once[0])[2]["authorization"] == "Bearer " + "t" * 20
    given = scenarios(LOGIN, "POST /notes", users=[("bob", "1234")])[0]
    assert [one["body"] for one in given.first] == [{"username": "bob", "password": "1234"}]


def test_who_gets_something_from_a_user_is_another_one():
    login = {**LOGIN["paths"], "/send": {"post": {**body(to=TEXT), "security": [{"oauth": []}]}}}
    plan, *others = scenarios({**LOGIN, "paths": login}, "POST /send")
    assert [one["body"]["email"] for one in plan.first if one["path"] == "/users"] == [
        "ann@example.com",
        "bob@example.com",
    ]
    assert {one.at_once[0]["body"]["to"] for one in (plan, *others)} == {"bob"}


def test_two_users_ask_for_the_same():
    two = scenarios(LOGIN, "POST /notes", Relation.TWO_USERS)[0]
    assert told(two.first)[:4] == ["POST /users", "POST /token"] * 2
    assert two.first[2]["body"]["email"] == "bob@example.com"
    talk = HttpSession()
    for number, one in enumerate(two.first):
        answer = {"access_token": f"token-of-{one.get('user', 0)}-user"}
        talk.record_response(one, 200, {}, json.dumps(answer).encode(), number)
    sent = [talk.build_request(one)[2]["authorization"] for one in two.at_once]
    assert sent == ["Bearer token-of-0-user", "Bearer token-of-1-user"]
    known = scenarios(LOGIN, "POST /notes", users=users_of("root:a b ann:c:d"))[1]
    assert {one.get("user", 0) for one in known.at_once} == {1}
    assert [one["body"]["password"] for one in known.first[:2]] == ["a b", "c:d"]


def test_a_path_begins_with_that_of_the_server_and_a_file_is_sent_as_one():
    body = {
        "content": {
            "multipart/form-data": {
                "schema": {
                    "properties": {
                        "picture": {"type": "string", "format": "binary"},
                        "name": {"type": "string"},
                    },
                    "required": ["picture", "name"],
                }
            }
        }
    }
    servers = [{"url": "{how}://x.org/{v}", "variables": {"v": {"default": "v2"}}}]
    document = {"servers": servers, "paths": {"/pictures": {"post": {"requestBody": body}}}}
    (request, _) = scenarios(document, "POST /v2/pictures")[0].at_once
    _, path, headers, content = HttpSession().build_request(request)
    assert path == "/v2/pictures"
    assert headers["content-type"].startswith("multipart/form-data")
    assert b'name="picture"; filename="picture.txt"\r\ncontent-type: text/plain\r\n\r\n' in content


@pytest.mark.parametrize(
    ("answer", "listed", "sent"),
    [
        ({"item_id": 7, "id": 8}, None, "/items/7/buy"),
        ({"id": 8, "name": "bob"}, None, "/items/8/buy"),
        ({"item": {"id": 9}}, None, "/items/9/buy"),
        ({"message": "ok"}, [{"id": 1, "name": "bob"}, {"id": 2, "name": "ann"}], "/items/1/buy"),
        ({"url": "http://x.org/aB3"}, None, "/items/aB3/buy"),
        (5, None, "/items/5/buy"),
        (None, None, "/items/bob/buy"),
    ],
)
def test_an_id_is_what_the_answer_has_by_the_likeliest_name(answer, listed, sent):
    talk, made = HttpSession(), {"method": "POST", "path": "/items", "body": {"name": "bob"}}
    talk.record_response(made, 200, {}, json.dumps(answer).encode(), 0)
    if listed is not None:
        talk.record_response(
            {"method": "GET", "path": "/items"}, 200, {}, json.dumps(listed).encode(), 1
        )
    assert talk.build_request({"method": "POST", "path": "/items/$0.item_id/buy"})[1] == sent


def api(*operations):
    """`POST /books isbn title -> id`: fields of the body, and of the answer as far as it is documented."""
    paths = {}
    for one in operations:
        asked, _, given = one.partition(" -> ")
        method, path, *fields = asked.split()
        schema = {"type": "object", "properties": dict.fromkeys(given.split(), TEXT)}
        told = {"200": {"content": {"application/json": {"schema": schema if given else {}}}}}
        named = [
            {"name": name, "in": "path", "schema": TEXT} for name in re.findall(r"{(\w+)}", path)
        ]
        content = body(**dict.fromkeys(fields, TEXT)) if fields else {}
        operation = {**content, "parameters": named, "responses": told}
        paths.setdefault(path, {})[method.lower()] = operation
    return {"paths": paths}


@pytest.mark.parametrize(
    ("operations", "first", "at_once", "answer", "sent"),
    [
        (["POST /coupons"], ["/coupons"], "/redeem/{code}", {"code": "1"}, "/redeem/1"),
        (
            ["POST /orders", "POST /coupons"],
            ["/orders", "/coupons"],
            "/redeem/{code}",
            {"coupon": {"code": "1"}},
            "/redeem/1",
        ),
        (
            ["POST /orders -> id", "POST /coupons -> code"],
            ["/coupons"],
            "/redeem/{code}",
            {"code": "1"},
            "/redeem/1",
        ),
        (
            ["POST /loans member isbn", "POST /catalogue isbn title"],
            ["/catalogue"],
            "/lend/{isbn}",
            True,
            "/lend/9780140449131",
        ),
        (
            ["POST /join full_name username"],
            ["/join"],
            "/follow/{username}",
            {"ok": True},
            "/follow/ann",
        ),
        (
            ["POST /people/{name}"],
            ["/people/ann"],
            "/people/{name}/follow",
            None,
            "/people/ann/follow",
        ),
        (
            ["POST /coupons"],
            ["/coupons"],
            "/coupons/redeem/{code}",
            {"code": "x"},
            "/coupons/redeem/x",
        ),
        (
            ["POST /users -> id", "POST /wallets/create -> id"],
            ["/wallets/create"],
            "/wallets/pay/{id}",
            {"id": 3},
            "/wallets/pay/3",
        ),
        (
            ["POST /users -> id", "POST /gifts -> id"],
            ["/users", "/gifts"],
            "/open/{id}",
            {"id": 3},
            "/open/3",
        ),
        (
            ["GET /items", "POST /orders item_id"],
            ["/items"],
            "/like/{item_id}",
            [{"id": 5}],
            "/like/5",
        ),
        (["POST /reset"], [], "/vote/{option}", None, "/vote/ann"),
        (["POST /visits"], ["/visits"], "/vote/{option}", {"id": 4}, "/vote/ann"),
    ],
)
def test_a_path_names_what_an_earlier_request_made(operations, first, at_once, answer, sent):
    plans = scenarios(
        api(*operations, f"POST {at_once}"), f"POST {at_once}", variants=range(0, 40, 2)
    )
    told = set()
    for plan in plans:
        talk = HttpSession()
        for number, one in enumerate(plan.first):
            path = talk.build_request(one)[1]
            talk.record_response(one, 200, {}, json.dumps(answer).encode(), number)
            told.add(path)
        asked = talk.build_request(plan.at_once[0])[1]
        assert [one["path"].replace("bob", "ann") for one in plan.first] == first
        assert asked.replace("bob", "ann").replace("132", "131") == sent
        if first and first[0].endswith("ann"):
            assert path + "/follow" == asked
        elif isinstance(plan.first and plan.first[-1].get("body"), dict):
            assert asked.rsplit("/", 1)[1] in plan.first[-1]["body"].values()


def test_headers_that_a_request_needs_are_sent():
    def header(name, **more):
        return {"name": name, "in": "header", "schema": TEXT, **more}

    headers = [header("X-User-Id", required=True), header("Idempotency-Key"), header("X-Trace")]
    pay = {"post": {**body(amount=NUMBER), "parameters": headers}}
    document = {"paths": {"/users": {"post": body(name=TEXT)}, "/pay": pay}}
    twice = scenarios(document, "POST /pay")[0].at_once
    others = scenarios(document, "POST /pay", Relation.DIFFERENT)[0].at_once
    keys = [one["headers"]["idempotency-key"] for one in (*twice, *others)]
    assert keys[0] == keys[1] and keys[2] != keys[3]
    talk = HttpSession()
    talk.record_response({"method": "POST", "path": "/users"}, 201, {}, b'{"id": 7}', 0)
    assert talk.build_request(twice[0])[2] == {
        "accept": "application/json",
        "x-user-id": "7",
        "idempotency-key": keys[0],
        "content-type": "application/json",
    }


def test_a_code_in_a_body_is_that_of_the_thing_which_has_one():
    operations = "POST /carts customer -> id", "POST /coupons code", "POST /vouchers code"
    plans = scenarios(
        api(*operations, "POST /carts/{cart_id}/coupon code"), "POST /carts/{cart_id}/coupon"
    )
    for plan in plans:
        place, field = plan.at_once[0]["body"]["code"].split(".")
        maker = plan.first[int(place[1:])]
        assert maker["path"] in ("/coupons", "/vouchers") and field == "code"
        assert maker["body"]["code"] in ("ann", "bob")


def test_each_request_that_says_a_name_has_its_turn():
    plans = scenarios(
        api("POST /users name", "POST /items name", "POST /buy/{name}"), "POST /buy/{name}"
    )
    assert {plan.first[0]["path"] for plan in plans} == {"/users", "/items"}


def test_what_requests_at_once_have_made_is_read_by_its_name():
    document = api("POST /join username", "GET /profile/{username}", "GET /badge/{number}")
    plan = scenarios(document, "POST /join")[0]
    name = plan.at_once[0]["body"]["username"]
    assert plan.at_once == (plan.at_once[0],) * 2
    assert f"GET /profile/{name}" in told(plan.then)


def test_no_route_is_dropped_without_a_reason():
    operations = (
        "POST /tokens/spend",
        "POST /password/reset",
        "POST /login username password",
        "POST /logout",
    )
    catalog = Catalog(
        api(*operations, "GET /docs", "GET /healthchecks", "DELETE /all"), skip="DELETE"
    )
    raced = {operation.name for operation in (*catalog.writers, *catalog.readers)}
    assert raced == {"POST /tokens/spend", "POST /password/reset", "GET /healthchecks"}
    assert set(catalog.left_out) == {"POST /login", "POST /logout", "GET /docs", "DELETE /all"}


def test_a_document_without_operations_is_refused():
    with pytest.raises(TargetError):
        Catalog({"paths": {"/docs": {"get": {}}}})
