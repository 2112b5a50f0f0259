"""Reads and checks the settings of a client: "Variables" in docs/internals/protocol.md.

A pickled client names this module, so it stays outside `_base`.
"""

import ipaddress
import os
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, NamedTuple, get_args
from urllib.parse import urlsplit

from ._errors import ConfigError

VERSION = "0.15.0"
File = str | os.PathLike[str]
OnUnreachable = Literal["local", "allow", "reject"]
Reasons = Literal["text", "type"]
_UNITS = {"ms|msec|millis": 0.001, "s|secs?|seconds?": 1, "m|mins?|minutes?": 60}


class Endpoint(NamedTuple):
    host: str
    port: int
    tls: bool

    @classmethod
    def parse(cls, text: str, has_ca: bool) -> Endpoint:
        problem = ConfigError(f"the endpoint {text!r} must be host:port or https://host:port")
        try:
            url = urlsplit(text if "://" in text else f"//{text}")
            port = url.port or {"http": 80, "https": 443}.get(url.scheme)
        except ValueError as error:
            raise problem from error
        if not (url.hostname and port and re.fullmatch(r"(https?://)?[^\s/?#@]+/?", text)):
            raise problem
        return cls(url.hostname, port, has_ca or url.scheme == "https")

    def keeps_secrets(self) -> bool:
        try:
            return self.tls or self.host == "localhost" or ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return False

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


@dataclass(frozen=True, kw_only=True)
class Settings:
    """See `Client`. A standalone client has no endpoints."""

    endpoints: list[Endpoint]
    service: str
    ca: File | None
    cert: File | None
    key: File | None
    token: str | None = field(repr=False)
    token_file: File | None
    timeout: float
    acquire_timeout: float
    report_interval: float
    unreachable_after: float
    on_unreachable: OnUnreachable
    stream: bool
    on_connectivity: Callable[[bool], object] | None
    warn_unseen: bool = True

    def check(self) -> None:
        limits = {"timeout": 60, "acquire_timeout": 60, "report_interval": 60, "unreachable_after": 3600}
        for name, limit in limits.items():
            if not 0.001 <= getattr(self, name) <= limit:
                raise ConfigError(f"{name} must be 0.001 to {limit} seconds")
        if self.on_unreachable not in get_args(OnUnreachable):
            raise ConfigError(f"on_unreachable must be one of {get_args(OnUnreachable)}")
        if self.endpoints and self.read_token() and not all(e.keeps_secrets() for e in self.endpoints):
            raise ConfigError("a token needs an encrypted connection: set BRAMA_CA, or use https://")

    def read_token(self) -> str:
        try:
            token = (Path(self.token_file).read_text() if self.token_file else self.token or "").strip()
        except (OSError, UnicodeError) as error:
            raise ConfigError(f"cannot read the token file: {error}") from error
        if not (token.isascii() and token.isprintable()):
            raise ConfigError("the token must be one line, as `brama token create` prints it")
        return token


def variable(name: str) -> str | None:
    return os.environ.get(f"BRAMA_{name}") or None


def default_timeout() -> float:
    rest, seconds = variable("TIMEOUT") or "5s", 0.0
    for unit, factor in _UNITS.items():
        part = re.compile(rf"(\d+(?:\.\d+)?) *(?:{unit})(?![a-z])")
        seconds += sum(map(float, part.findall(rest))) * factor
        rest = part.sub("", rest)
    if rest.strip():
        raise ConfigError("BRAMA_TIMEOUT must be a time such as 5s or 500ms")
    return seconds
