"""Rules that a JSON schema cannot express. Valid requests follow them."""

import itertools
import re
import time
from collections.abc import Iterator
from typing import Any

import schemathesis
from schemathesis.generation import GenerationMode

numbers = itertools.count()


@schemathesis.hook
def before_load_schema(
    context: schemathesis.HookContext, document: dict[str, Any]
) -> None:
    """Restates "exactly one action" of a bulk command with branches that exclude each other.

    The same requests are valid. With the node's form, schemathesis searches for minutes.
    """
    bulk = document["paths"]["/v1/bulk"]["post"]["requestBody"]["content"]
    for schema in (
        bulk["application/json"]["schema"],
        document["components"]["schemas"]["BulkRequest"],
    ):
        actions = [branch["required"][0] for branch in schema["oneOf"]]
        fields = schema["properties"]
        shared = {name: field for name, field in fields.items() if name not in actions}
        schema.clear()
        schema["anyOf"] = [
            {
                "type": "object",
                "properties": shared | {action: fields[action]},
                "required": ["selector", action],
                "additionalProperties": False,
            }
            for action in actions
        ]


@schemathesis.hook
def before_call(
    context: schemathesis.HookContext, case: schemathesis.Case, kwargs: dict[str, Any]
) -> None:
    # Random bytes must be invalid, and the node takes white space for an empty body.
    if isinstance(case.body, bytes) and not case.body.strip():
        case.body += b"?"
    # A future revision rightly gets a 503. An invalid request can have one too, because its invalid
    # part may be a parameter that the URL omits, such as an empty list.
    valid = "at_least:[0-9]{1,19}"
    if case.query and re.fullmatch(valid, str(case.query.get("consistency"))):
        case.query["consistency"] = "at_least:1"
    meta = case.meta
    if meta is None or meta.generation.mode is not GenerationMode.POSITIVE:
        return
    query, headers, body = case.query or {}, case.headers or {}, case.body
    # Only the node makes tokens.
    query.pop("page_token", None)
    # Tenths need a range of at most an hour, and no history begins over 366 days ago.
    if "tenths" in query:
        query["length_ms"] = 3_600_000
    if "from_ms" in query:
        query["from_ms"] = max(int(query["from_ms"]), int(1000 * time.time()) - 60_000)
    # The limit of a key is in bytes, but a schema counts characters.
    for name in list(query):
        if len(name.partition("[")[2].removesuffix("]").encode()) > 64:
            del query[name]
    if isinstance(body, dict):
        body.pop("page_token", None)
        body.pop("consistency", None)
        # A key makes a session.
        if "Idempotency-Key" in headers:
            body.pop("session", None)
        # These options exist only for the whole cluster.
        if "identifier" in (case.path_parameters or {}):
            body.pop("global", None)
            if "clear" in body:
                names = (
                    "inactive_threshold",
                    "cleanup_interval",
                    "configured_inactive_threshold",
                )
                body["clear"] = [name for name in body["clear"] if name not in names]
        # No other token can have the name.
        if case.path == "/v1/tokens":
            body["name"] = f"{next(numbers)}.{body['name']}"[:64]
            # An administrator has no limits.
            if body.get("role") == "admin":
                body.pop("max_circuits", None)
                body.pop("max_streams", None)
        # The other requests need room.
        if case.path == "/v1/limits":
            body.update({name: 10**8 for name in body if name.startswith("max_")})
        # Past calls cannot show what an adaptive policy does, not even an inherited one.
        if case.path.endswith("/try-policy"):
            body["policy"] = (body.get("policy") or {}) | {"adaptive": False}
        # Only a circuit follows deployments, and then its registration keeps the rest.
        if case.path == "/v1/policy":
            body.pop("release", None)
        if body.get("deployment") is not None:
            body["if_exists"] = "keep"
        if case.path.startswith("/v1/policies/"):
            follow_rules_of_entries(body)
        # There must be a profile with this name.
        body.pop("base", None)
        for message in messages(body):
            # The limit of a key is in bytes, but a schema counts characters.
            for name in ("metadata", "rules"):
                if isinstance(entries := message.get(name), dict):
                    message[name] = {
                        key: value
                        for key, value in entries.items()
                        if len(key.encode()) <= 64
                    }
            # A class has a rule or none, and a change by hand must fit the rules that stay.
            if "rules" in message or "remove" in message:
                message.pop("remove", None)
                message["replace"] = True
            # These two are compared with each other, and with inherited ones.
            if isinstance(policy := message.get("policy"), dict):
                policy.pop("initial_expiry_ms", None)
                policy.pop("max_expiry_ms", None)
            # An option is either set or removed.
            if message.get("policy") or message.get("global"):
                message.pop("clear", None)
            # The figures of a report belong together.
            if "summary" in message or "outcomes" in message:
                details = ("classes", "sample", "order", "results", "consecutive")
                for name in ("permit_id", *details):
                    message.pop(name, None)
            if isinstance(summary := message.get("summary"), dict):
                message["summary"] = {"ignored": summary.get("ignored", 0)}


def follow_rules_of_entries(body: dict[str, Any]) -> None:
    """Each name is there once, bases exist, and earlier requests have had other owners."""
    body["adopt"] = True
    for kind in ("circuits", "profiles"):
        by_name = {}
        for entry in body.get(kind) or []:
            entry.pop("base", None)
            name = entry["name"]
            if kind == "circuits":
                name = (name.get("scope"), name["identifier"])
            else:
                # A cluster has few profiles, and the other requests need room.
                name = entry["name"] = "applied"
            by_name[name] = entry
        if by_name:
            body[kind] = list(by_name.values())


def messages(value: Any) -> Iterator[dict[str, Any]]:
    """All objects in a body."""
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    if isinstance(value, list):
        for inner in value:
            yield from messages(inner)
