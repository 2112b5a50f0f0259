"""Describes a failed call to the fleet: a reason without secrets, and a class."""

import re
import time
from contextlib import suppress
from email.utils import mktime_tz, parsedate_tz
from typing import NamedTuple
from urllib.parse import unquote

_MAX_TEXT = 2048
_MAX_RETRY_SECONDS = 30 * 86_400
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
_USER = re.compile(r"://[^/?#]*@")
# A password can have a `/`, `?` or `#`. Then what looks like the port is no number.
_ODD_USER = re.compile(r"://(?!(\[[^\]/]*\]|[^/?#:]*)(:\d*)?([/?#]|$)).*@")
_QUERY = re.compile(r"(://[^?#;]*)[?#;].*", re.DOTALL)
_LABELLED = re.compile(
    r"""(\bbearer[ ] | authorization['"]?:[ ]?['"]?basic[ ]
        | (?:password|secret|token|api[-_]?key)(?:=|['"]:[ ]?))
        (?:"[^"]*" | '[^']*' | \S+)""",
    re.IGNORECASE | re.VERBOSE,
)


class Failure(NamedTuple):
    reason: str
    error_class: str
    retry_after_ms: int | None


def describe(reason: str, error_class: str = "", retry_after: float | None = None) -> Failure:
    ms = round(min(retry_after, _MAX_RETRY_SECONDS) * 1000) if retry_after and retry_after > 0 else None
    return Failure(_cut(without_secrets(reason), 1024), _cut(error_class, 64), ms)


def of_exception(error: BaseException) -> Failure:
    reason = error_class = type(error).__name__
    retry_after = None
    with suppress(Exception):  # `__str__` and properties are code of others.
        reason = f"{reason}: {error}".removesuffix(": ")
        response = getattr(error, "response", error)
        status = getattr(response, "status_code", None) or getattr(response, "status", None)
        kinds = (*type(error).__mro__, type(getattr(error, "reason", None)))
        if any("Timeout" in kind.__name__ for kind in kinds):
            error_class = "timeout"
        elif isinstance(status, int) and 100 <= status < 600:
            error_class = str(int(status))
            retry_after = parse_retry_after(getattr(response, "headers", {}).get("Retry-After"))
    return describe(reason, error_class, retry_after)


def is_failure_status(status: int) -> bool:
    return status == 429 or status >= 500


def parse_retry_after(header: str | None) -> float | None:
    with suppress(ValueError, OverflowError):
        date = parsedate_tz(header or "")
        return mktime_tz(date) - time.time() if date else int(header or "")
    return None


def without_secrets(text: str) -> str:
    """Removes credentials, queries and fragments of URLs, and labelled secrets. In doubt, more."""
    if len(text) > _MAX_TEXT:
        # Only the missing end of the last word could show that it is a password.
        text = text[:_MAX_TEXT].rpartition(" ")[0]
    return _LABELLED.sub(r"\1***", re.sub(r"\S+", lambda word: _clean(word[0]), text))


def _clean(word: str, encodings: int = 4) -> str:
    if "/" not in word and "%" not in word:
        return word
    body = word.rstrip(")]}>.,;:!?#'\"`\\")
    url = _QUERY.sub(r"\1", _ODD_USER.sub("://", _USER.sub("://", body)))
    path, _, query = url.partition("?")
    if "/" in path and "=" in query:
        url = path
    decoded = unquote(url).replace("\\/", "/")
    if decoded != url:
        cleaned = _clean(decoded, encodings - 1) if encodings else ""
        url = url if cleaned == decoded else cleaned
    return url + word[len(body) :]


def _cut(text: str, size: int) -> str:
    return CONTROL.sub(" ", text).encode()[:size].decode(errors="ignore")
