"""Generates the OpenAPI document of the console's API from the annotations of all `@route` methods."""

import inspect
import json
import re
from collections.abc import AsyncGenerator, Iterator
from importlib import import_module
from pathlib import Path
from typing import Any, get_args, get_origin

import msgspec

from ottla.cluster.console.routes import ApiRoute, Download, routes_of
from ottla.cluster.console.site.errors import ApiErrorBody

ROOT = Path(__file__).parents[1]
TARGET = ROOT / "cluster" / "console" / "static" / "openapi.json"
NODE, WORKER = "cluster/console", "ottla/console_worker"
"""The folders with the operations of the node and of its worker."""
REFERENCE = "#/components/schemas/{name}"
JSON = "application/json"

DESCRIPTION = (
    "The JSON API behind Ottla's web console. Every node serves it. Times are milliseconds since the epoch. Only GET "
    "is free of effects. A stream of server-sent events has a `tick` event with the node's time in every second, and "
    'ends with `end`, or with `failure` and the data `{"error": ..., "status": ...}`.'
)

Schema = dict[str, Any]


def routes_in(folder: str) -> Iterator[ApiRoute]:
    """Return the operations of all classes in a folder and its subfolders."""
    for path in sorted((ROOT / folder).rglob("*.py")):
        if "@route(" in path.read_text(encoding="utf-8"):
            parts = path.relative_to(ROOT).with_suffix("").parts
            module = import_module(".".join(("ottla", *parts)).replace("ottla.ottla.", "ottla."))
            for _, owner in inspect.getmembers(module, inspect.isclass):
                if owner.__module__ == module.__name__:
                    yield from routes_of(owner)


def openapi_document() -> str:
    """Return the document, with one line for each path and for each schema."""
    # An operation of the node hides that of the worker with the same path.
    routes = {(each.pattern, each.method): each for each in (*routes_in(WORKER), *routes_in(NODE))}.values()
    types = list(dict.fromkeys([ApiErrorBody, *(it for each in routes for it in (each.request, _sent_type(each)))]))
    references, components = msgspec.json.schema_components(types, ref_template=REFERENCE)
    schemas = dict(zip(types, references, strict=True))
    paths: dict[str, Schema] = {}
    for each in sorted(routes, key=lambda it: (it.pattern, it.method)):
        request = components[schemas[each.request]["$ref"].rpartition("/")[2]]
        operations = paths.setdefault(each.pattern, {})
        operations[each.method.lower()] = {
            "operationId": f"{each.method.lower()}{re.sub(r'[^a-z]+', '_', each.pattern).rstrip('_')}",
            "description": each.description,
            **_parameters(each, request),
            "responses": {
                "200": {"description": "Success.", "content": _content(each, schemas[_sent_type(each)])},
                "default": {"description": "An error.", "content": {JSON: {"schema": schemas[ApiErrorBody]}}},
            },
        }
    head = {
        "openapi": "3.1.0",
        "info": {"title": "Ottla console", "version": "1", "description": DESCRIPTION},
        "servers": [{"url": "."}],
        "security": [{}, {"basic": []}, {"bearer": []}],
    }
    logins = {scheme: {"type": "http", "scheme": scheme} for scheme in ("basic", "bearer")}
    return (
        f'{{\n{_lines(head)},\n"paths": {{\n{_lines(paths)}\n}},\n"components": {{\n'
        f'{_lines({"securitySchemes": logins})},\n"schemas": {{\n{_lines(dict(sorted(components.items())))}\n}}}}}}\n'
    )


def _lines(members: Schema) -> str:
    return ",\n".join(f"{json.dumps(name)}: {json.dumps(value)}" for name, value in members.items())


def _sent_type(route: ApiRoute) -> Any:
    if get_origin(route.response) is AsyncGenerator:
        return get_args(route.response)[0]
    return bytes if route.response is Download else route.response


def _content(route: ApiRoute, schema: Schema) -> Schema:
    if route.response is Download:
        return {"*/*": {}}
    return {"text/event-stream" if get_origin(route.response) is AsyncGenerator else JSON: {"schema": schema}}


def _parameters(route: ApiRoute, request: Schema) -> Schema:
    """Split the fields of a request into those of the path, and those of the query or the body."""
    fields: Schema = request["properties"]
    in_path = re.findall(r"\{(\w+)\}", route.pattern)
    rest = {name: schema for name, schema in fields.items() if name not in in_path}
    required = [name for name in request["required"] if name in rest]
    parameters = [{"name": name, "in": "path", "required": True, "schema": fields[name]} for name in in_path]
    found: Schema = {"parameters": parameters}
    if route.method == "GET":
        parameters += [{"name": it, "in": "query", "required": it in required, "schema": rest[it]} for it in rest]
    elif rest:
        body = {"type": "object", "properties": rest, "required": required}
        found["requestBody"] = {"description": request.get("description", ""), "content": {JSON: {"schema": body}}}
    return found
