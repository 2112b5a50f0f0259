"""The answers of real APIs."""

import json
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Answer:
    """An HTTP response. With the status 0, the server sends nothing."""

    status: int
    body: str = ""
    headers: dict[str, str] = field(default_factory=dict)


HANG = Answer(0)
_IN_A_SECOND = {"Retry-After": "1"}


def _json(status: int, body: object, headers: dict[str, str] | None = None) -> Answer:
    return Answer(status, json.dumps(body), {"Content-Type": "application/json", **(headers or {})})


def _events(*events: dict[str, object], end: str = "") -> Answer:
    lines = (
        (f"event: {event['type']}\n" if "type" in event else "") + f"data: {json.dumps(event)}\n\n"
        for event in events
    )
    return Answer(200, "".join(lines) + end, {"Content-Type": "text/event-stream"})


def _stripe(status: int, kind: str, **more: str) -> Answer:
    error = {"type": kind, "message": "The request has failed.", **more}
    return _json(status, {"error": error}, {"Request-Id": "req_1"})


def _openai_error(kind: str, code: str | None) -> dict[str, object]:
    return {"error": {"message": "The request has failed.", "type": kind, "param": None, "code": code}}


def _anthropic_error(kind: str) -> dict[str, object]:
    return {"type": "error", "error": {"type": kind, "message": "The request has failed."}}


def _aws(status: int, body: object) -> Answer:
    return _json(status, body, {"Content-Type": "application/x-amz-json-1.0", "x-amzn-RequestId": "1"})


def _dynamodb(status: int, code: str) -> Answer:
    kind = f"com.amazonaws.dynamodb.v20120810#{code}"
    return _aws(status, {"__type": kind, "message": "The request has failed."})


def _github(status: int, message: str, anchor: str = "", headers: dict[str, str] | None = None) -> Answer:
    page = f"https://docs.github.com/rest{anchor}"
    return _json(status, {"message": message, "documentation_url": page, "status": str(status)}, headers)


def _google(status: int, reason: str) -> Answer:
    errors = [{"domain": "global", "reason": reason, "message": "The request has failed."}]
    return _json(status, {"error": {"code": status, "message": "The request has failed.", "errors": errors}})


def _plain(status: int, headers: dict[str, str] | None = None) -> Answer:
    return _json(status, {"status": status, "title": "The request has failed."}, headers)


_TEXT = {"role": "assistant", "content": "Hello"}
_COMPLETION: dict[str, object] = {"id": "chatcmpl-1", "created": 1, "model": "model"}
_CHUNK = _COMPLETION | {
    "object": "chat.completion.chunk",
    "choices": [{"index": 0, "delta": _TEXT, "finish_reason": None}],
}
_CHOICE = {"index": 0, "message": {**_TEXT, "refusal": None}, "finish_reason": "stop", "logprobs": None}
_MESSAGE: dict[str, object] = {
    "id": "msg_1",
    "type": "message",
    "role": "assistant",
    "model": "model",
    "content": [],
    "stop_reason": None,
    "stop_sequence": None,
    "usage": {"input_tokens": 1, "output_tokens": 1},
}
_MESSAGE_START: list[dict[str, object]] = [
    {"type": "message_start", "message": _MESSAGE},
    {"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": ""}},
    {"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": "Hello"}},
]
_MESSAGE_END: list[dict[str, object]] = [
    {"type": "content_block_stop", "index": 0},
    {"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 1}},
    {"type": "message_stop"},
]
_SECONDARY_LIMITS = "/overview/rate-limits-for-the-rest-api#about-secondary-rate-limits"

# The answers whose names begin with `stream` are for calls that ask for a stream.
APIS: dict[str, dict[str, Answer]] = {
    "stripe": {
        "ok": _json(200, {"id": "pi_1", "object": "payment_intent", "status": "succeeded"}),
        "not_found": _stripe(404, "invalid_request_error", code="resource_missing"),
        "invalid": _stripe(400, "invalid_request_error", code="parameter_missing"),
        "declined": _stripe(402, "card_error", code="card_declined", decline_code="insufficient_funds"),
        "throttled_429": _stripe(429, "invalid_request_error", code="rate_limit"),
        "overloaded": _stripe(503, "api_error"),
        "revoked": _stripe(401, "invalid_request_error", code="api_key_expired"),
        "hang": HANG,
    },
    "openai": {
        "ok": _json(200, _COMPLETION | {"object": "chat.completion", "choices": [_CHOICE]}),
        "not_found": _json(404, _openai_error("invalid_request_error", "model_not_found")),
        "invalid": _json(400, _openai_error("invalid_request_error", "context_length_exceeded")),
        "throttled_429": _json(
            429, _openai_error("requests", "rate_limit_exceeded"), {"retry-after-ms": "250"}
        ),
        "no_credit": _json(429, _openai_error("insufficient_quota", "insufficient_quota")),
        "overloaded": _json(503, _openai_error("server_error", None)),
        "revoked": _json(401, _openai_error("invalid_request_error", "invalid_api_key")),
        "hang": HANG,
        "stream": _events(_CHUNK, end="data: [DONE]\n\n"),
        "stream_error": _events(_CHUNK, _openai_error("server_error", None)),
    },
    "anthropic": {
        "ok": _json(200, _MESSAGE | {"content": [{"type": "text", "text": "Hello"}]}),
        "not_found": _json(404, _anthropic_error("not_found_error")),
        "invalid": _json(400, _anthropic_error("invalid_request_error")),
        "throttled_429": _json(429, _anthropic_error("rate_limit_error"), _IN_A_SECOND),
        "no_credit": _json(402, _anthropic_error("billing_error")),
        # An empty prepaid balance differs from an invalid request only in its message.
        "no_credit_400": _json(400, _anthropic_error("invalid_request_error")),
        "overloaded": _json(529, _anthropic_error("overloaded_error")),
        "revoked": _json(401, _anthropic_error("authentication_error")),
        "hang": HANG,
        "stream": _events(*_MESSAGE_START, *_MESSAGE_END),
        "stream_error": _events(*_MESSAGE_START, _anthropic_error("overloaded_error")),
    },
    "dynamodb": {
        "ok": _aws(200, {"Item": {"id": {"S": "1"}}}),
        "not_found": _dynamodb(400, "ResourceNotFoundException"),
        "invalid": _dynamodb(400, "ValidationException"),
        "throttled_400": _dynamodb(400, "ProvisionedThroughputExceededException"),
        "overloaded": _dynamodb(503, "ServiceUnavailable"),
        "revoked": _dynamodb(400, "UnrecognizedClientException"),
        "hang": HANG,
    },
    "github": {
        "ok": _json(200, {"id": 1, "name": "shop", "url": "https://api.github.com/repos/acme/shop"}),
        "not_found": _github(404, "Not Found"),
        "invalid": _github(422, "Validation Failed"),
        "throttled_403": _github(
            403, "You have exceeded a secondary rate limit.", _SECONDARY_LIMITS, _IN_A_SECOND
        ),
        "overloaded": _github(503, "Service Unavailable"),
        "revoked": _github(401, "Bad credentials"),
        "hang": HANG,
    },
    "google": {
        "ok": _json(200, {"id": "shop", "name": "shop"}),
        "not_found": _google(404, "notFound"),
        "invalid": _google(400, "invalid"),
        "throttled_403": _google(403, "userRateLimitExceeded"),
        "overloaded": _google(503, "backendError"),
        "revoked": _google(401, "authError"),
        "hang": HANG,
    },
    "plain": {
        "ok": _json(200, {}),
        "not_found": _plain(404),
        "invalid": _plain(400),
        "throttled_429": _plain(429),
        "throttled_403": _plain(403, _IN_A_SECOND),
        "no_credit": _plain(402),
        "overloaded": _plain(503),
        "revoked": _plain(401),
        "hang": HANG,
    },
}
