"""Verifies version 4 of the signature of AWS, from the bytes that have arrived."""

import hashlib
import hmac
import os
import re

from .upstream import Request

_AUTHORIZATION = re.compile(r"AWS4-HMAC-SHA256 Credential=[^/]+/(\S+), SignedHeaders=(\S+), Signature=(\w+)")


def is_signed(request: Request) -> bool:
    """Whether the signature covers `Host`, and fits the request and the made-up secret."""
    if not (parts := _AUTHORIZATION.fullmatch(request.headers.get("Authorization", ""))):
        return False
    scope, names, signature = parts.groups()
    path, _, query = request.target.partition("?")
    pairs = sorted(pair.partition("=")[::2] for pair in query.split("&") if pair)
    payload = request.headers.get("X-Amz-Content-SHA256", "")
    canonical = [
        request.method,
        path,
        "&".join(f"{key}={value}" for key, value in pairs),
        *(f"{name}:{' '.join(request.headers.get(name, '').split())}" for name in names.split(";")),
        "",
        names,
        payload if payload == "UNSIGNED-PAYLOAD" else hashlib.sha256(request.body).hexdigest(),
    ]
    digest = hashlib.sha256("\n".join(canonical).encode()).hexdigest()
    text = f"AWS4-HMAC-SHA256\n{request.headers['X-Amz-Date']}\n{scope}\n{digest}"
    key = f"AWS4{os.environ['AWS_SECRET_ACCESS_KEY']}".encode()
    for part in [*scope.split("/"), text]:
        key = hmac.digest(key, part.encode(), "sha256")
    return "host" in names.split(";") and key.hex() == signature
