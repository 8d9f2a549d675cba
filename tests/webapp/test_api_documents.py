"""API documents are read as specified, bad ones are refused with their place, and bodies are valid."""

from __future__ import annotations

import copy
import json
from random import Random

import pytest
from jsonschema import Draft202012Validator
from marks import short_and_long

from demi.core.errors import DemiError, TraceError
from demi.importers.api_document import read_api_document
from demi.importers.http_session import HttpSession
from demi.webapp.requests.catalog import Catalog
from demi.webapp.scenarios import Pair, build_scenario

INTEGER, TEXT, NUMBER = {"type": "integer"}, {"type": "string"}, {"type": "number"}


def fields(**properties):
    return {"type": "object", "properties": properties, "required": list(properties)}


def reference(name):
    return {"$ref": f"#/components/schemas/{name}"}


def with_body(schema, media_type="application/json"):
    return {"requestBody": {"content": {media_type: {"schema": schema}}}}


def document_of(operation):
    schemas = {"Base": fields(a=INTEGER), "A B": fields(z=INTEGER)}
    paths = {"/x": {"post": {"responses": {}, **operation}}}
    return {"openapi": "3.1.0", "paths": paths, "components": {"schemas": schemas}}


def scenario_of(document, name="POST /x", variant=0):
    catalog = Catalog(document)
    return build_scenario(catalog, Pair(catalog.by_name[name], catalog.by_name[name]), variant)


def sent(operation):
    return HttpSession().build_request(scenario_of(document_of(operation)).at_once[0])


@pytest.mark.parametrize(
    "schema",
    [
        {"allOf": [reference("Base")], **fields(b=TEXT)},
        {**fields(a=INTEGER), "anyOf": [{"required": ["a"]}]},
        {"allOf": [{"properties": {"a": INTEGER, "b": INTEGER}}, {"required": ["a", "b"]}]},
        fields(v={"$ref": "#/components/schemas/Base/properties/a", "minimum": 5}),
        reference("A%20B"),
        fields(v={"type": "array", "items": INTEGER, "minItems": 3, "uniqueItems": True}),
        fields(v={"type": "array", "prefixItems": [NUMBER, TEXT], "minItems": 2, "maxItems": 2}),
        fields(v={"type": "object", "additionalProperties": INTEGER, "minProperties": 3}),
        fields(v={**INTEGER, "multipleOf": 5}, w={**INTEGER, "maximum": 0}),
        fields(v={**NUMBER, "exclusiveMinimum": 0, "exclusiveMaximum": 1}),
        fields(card_number={**INTEGER, "minimum": 1000}, v={**TEXT, "minLength": 128}),
        fields(
            v={**TEXT, "pattern": "^#[0-9a-f]{6}$"}, w={**TEXT, "pattern": r"^(\d{5}|[A-Z]+-\d)$"}
        ),
        fields(v={"enum": ["a", "b"], "not": {"const": "a"}}),
    ],
)
def test_generated_bodies_fit_their_schema(schema):
    document = document_of(with_body(schema))
    validator = Draft202012Validator({**schema, "components": document["components"]})
    for variant in range(6):
        validator.validate(scenario_of(document, variant=variant).at_once[0]["body"])


def test_examples_and_defaults_come_first_and_read_only_fields_never():
    schema = fields(
        id={**INTEGER, "readOnly": True},
        coupon={**TEXT, "examples": ["WELCOME"]},
        kind={**TEXT, "default": "gift"},
        starts={**TEXT, "format": "date-time"},
        size={**INTEGER, "minimum": 5, "exclusiveMinimum": True},
    )
    body = json.loads(sent(with_body(schema))[3])
    assert body == {
        "coupon": "WELCOME",
        "kind": "gift",
        "starts": "2030-01-01T10:00:00Z",
        "size": 6,
    }


@pytest.mark.parametrize(
    ("schema", "more", "query"),
    [
        ({"type": "array", "items": INTEGER, "minItems": 2}, {}, "q=1&q=1"),
        ({"type": "array", "items": INTEGER, "minItems": 2}, {"explode": False}, "q=1,1"),
        (fields(a=INTEGER), {"style": "deepObject"}, "q%5Ba%5D=1"),
        ({"const": True}, {}, "q=true"),
        (TEXT, {"example": "+1 & 2", "required": False}, "q=%2B1%20%26%202"),
    ],
)
def test_query_parameters_are_serialized_as_specified(schema, more, query):
    parameter = {"in": "query", "name": "q", "required": True, "schema": schema, **more}
    assert sent({"parameters": [parameter]})[1] == f"/x?{query}"


def test_cookies_and_media_types_are_sent_as_declared():
    cookie = {"in": "cookie", "name": "cart", "required": True, "schema": {"const": 7}}
    operation = {
        **with_body(fields(a=INTEGER), "application/merge-patch+json"),
        "parameters": [cookie],
    }
    _, _, headers, body = sent(operation)
    assert (headers["cookie"], headers["content-type"]) == (
        "cart=7",
        "application/merge-patch+json",
    )
    assert body == b'{"a": 1}'


def test_a_link_supplies_a_parameter():
    link = {"operationId": "pay", "parameters": {"ticket": "$response.body#/data/0/ref"}}
    paths = {
        "/open": {"post": {"responses": {"201": {"links": {"pay": link}}}}},
        "/pay/{ticket}": {"post": {"operationId": "pay", "responses": {}}},
    }
    scenario, session = scenario_of({"paths": paths}, "POST /pay/{ticket}"), HttpSession()
    session.record_response(scenario.first[0], 201, {}, b'{"id": 1, "data": [{"ref": "T9"}]}', 0)
    assert session.build_request(scenario.at_once[0])[1] == "/pay/T9"


SWAGGER = {
    "swagger": "2.0",
    "basePath": "/v1",
    "securityDefinitions": {"key": {"type": "apiKey", "in": "query", "name": "key"}},
    "definitions": {"Pet": fields(name={**TEXT, "example": "Rex"}, age={**INTEGER, "minimum": 2})},
    "paths": {
        "/pets": {
            "post": {
                "parameters": [
                    {"in": "body", "name": "pet", "schema": {"$ref": "#/definitions/Pet"}}
                ],
                "responses": {"200": {"schema": fields(id=INTEGER)}},
            }
        },
        "/pets/{id}": {
            "parameters": [{"in": "path", "name": "id", "type": "integer", "required": True}],
            "put": {
                "parameters": [{"in": "formData", "name": "tag", "type": "string", "enum": ["a"]}]
            },
        },
    },
}


def test_swagger_2_has_its_base_path_body_and_form():
    scenario, session = scenario_of(SWAGGER, "PUT /v1/pets/{id}"), HttpSession()
    assert session.build_request(scenario.first[0])[1::2] == (
        "/v1/pets?key=demi-api-key",
        b'{"name": "Rex", "age": 2}',
    )
    session.record_response(scenario.first[0], 200, {}, b'{"id": 4}', 0)
    assert session.build_request(scenario.at_once[0])[1::2] == (
        "/v1/pets/4?key=demi-api-key",
        b"tag=a",
    )


def test_references_to_other_files_are_followed(tmp_path):
    (tmp_path / "types.yaml").write_text("Order: {$ref: '#/Count'}\nCount: {const: 3}\n")
    (tmp_path / "api.json").write_text(
        json.dumps(document_of(with_body({"$ref": "types.yaml#/Order"})))
    )
    assert scenario_of(read_api_document(tmp_path / "api.json")).at_once[0]["body"] == 3


def test_a_har_file_supplies_the_requests_of_one_host(tmp_path):
    def entry(url, text):
        request = {
            "method": "POST",
            "url": url,
            "postData": {"mimeType": "application/json", "text": text},
        }
        return {"request": request, "response": {"status": 200}}

    entries = [
        entry("http://shop:8000/items", '{"sku": "X-1"}'),
        entry("http://shop:8000/items/17/buy", "{}"),
        entry("https://tracker.example/hit", "{}"),
    ]
    path = tmp_path / "session.har"
    path.write_text(json.dumps({"log": {"entries": entries}}))
    with pytest.raises(TraceError) as raised:
        read_api_document(path)
    assert "--host shop:8000" in raised.value.remedy
    scenario = scenario_of(read_api_document(path, "shop"), "POST /items/{item_id}/buy")
    assert scenario.first[0]["body"] == {"sku": "X-1"}
    assert scenario.at_once[0]["path"] == "/items/$0.item_id/buy"


CONTRADICTORY = (
    "paths:\n  /x:\n    post:\n      parameters:\n        - name: n\n          in: query\n"
)


@pytest.mark.parametrize(
    ("name", "text", "where"),
    [
        ("a.yaml", "", ":1"),
        ("a.json", '{"paths":\n {"/x": ', ":2"),
        ("a.json", '{"info": {}}', ":1, paths"),
        ("a.json", '{"paths": {\n"/a": {},\n"/x": {"post":\n 3}}}', ":4, paths./x.post"),
        (
            "a.yaml",
            CONTRADICTORY + "          schema:\n            maximum: 1\n            minimum: 2\n",
            ":9, paths./x.post.parameters.0.schema.minimum",
        ),
        (
            "a.yaml",
            CONTRADICTORY + "          schema: {$ref: '#/no'}\n",
            ":7, paths./x.post.parameters.0.schema.$ref",
        ),
    ],
)
def test_a_bad_document_is_refused_with_its_line_and_field(name, text, where, tmp_path):
    (tmp_path / name).write_text(text)
    with pytest.raises(TraceError) as raised:
        read_api_document(tmp_path / name)
    assert raised.value.where == f"{tmp_path / name}{where}"


OPENAPI = {
    "openapi": "3.0.3",
    "servers": [{"url": "/{v}", "variables": {"v": {"default": "v2"}}}],
    "security": [{"oauth": []}],
    "components": {
        "securitySchemes": {
            "oauth": {"type": "oauth2", "flows": {"password": {"tokenUrl": "token"}}}
        },
        "schemas": {
            "Base": {"oneOf": [reference("Cat")], "discriminator": {"propertyName": "kind"}},
            "Cat": {
                "allOf": [reference("Base"), fields(kind={**TEXT, "pattern": "^C", "maxLength": 5})]
            },
        },
    },
    "paths": {
        "/users": {"post": with_body(fields(user=fields(email=TEXT, password=TEXT)))},
        "/pets": {
            "post": {
                **with_body(
                    fields(pet=reference("Base"), tags={"type": "array", "items": {"enum": [1]}})
                ),
                "responses": {
                    "201": {"links": {"l": {"operationId": "put", "parameters": {"id": "$x"}}}}
                },
            }
        },
        "/pets/{id}": {
            "put": {
                "operationId": "put",
                "parameters": [
                    {
                        "in": "query",
                        "name": "n",
                        "schema": {**NUMBER, "minimum": 0, "multipleOf": 2},
                    }
                ],
                **with_body(fields(photo={**TEXT, "format": "binary"}), "multipart/form-data"),
            }
        },
    },
}
STRANGE = [
    None,
    True,
    0,
    -1,
    1e308,
    10**400,
    "",
    "x",
    "#/paths",
    "{",
    [],
    [None],
    ["a", {}],
    {},
    {"$ref": "#/paths"},
]


def mutate(document, random):
    owners, pending = [], [document]
    for value in pending:
        if isinstance(value, dict | list) and value:
            owners.append(value)
            pending += value.values() if isinstance(value, dict) else value
    owner = random.choice(owners)
    key = random.choice(list(owner) if isinstance(owner, dict) else range(len(owner)))
    if random.random() < 0.2:
        del owner[key]
    else:
        owner[key] = copy.deepcopy(
            random.choice(STRANGE if random.random() < 0.7 else owners[1:] or STRANGE)
        )


@pytest.mark.slow
@pytest.mark.parametrize("count", short_and_long(150, 3000))
def test_a_mutated_document_gives_requests_or_a_clear_error(count, tmp_path):
    path, outcomes = tmp_path / "api.json", set()
    for seed in range(count):
        random, document = Random(seed), copy.deepcopy((OPENAPI, SWAGGER)[seed % 2])
        for _ in range(1 + seed % 3):
            mutate(document, random)
        text = json.dumps(document)
        path.write_text(text if seed % 20 else text[: random.randrange(len(text))])
        try:
            catalog = Catalog(read_api_document(path))
        except DemiError as error:
            assert error.exit_code == 2, seed
            assert not isinstance(error, TraceError) or error.where.startswith(f"{path}:"), seed
            outcomes.add("refused")
            continue
        for writer in catalog.writers:
            scenario = build_scenario(catalog, Pair(writer, writer), seed % 4)
            for request in (*scenario.first, *scenario.at_once):
                HttpSession().build_request(request)
        outcomes.add("read")
    assert outcomes == {"read", "refused"}
