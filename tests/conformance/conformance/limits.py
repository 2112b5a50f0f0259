"""Adds a fixed limit to the views that a node sends, in JSON or in gRPC.

The limits of a real node depend on the times of calls, so no scenario could know them.
"""

import json
import struct
from collections.abc import Iterator
from contextlib import suppress
from http.client import parse_headers
from io import BufferedReader

from .expect import Json

_DEFAULTS = {"running": 1000.0, "rate": 0.0, "share": 1.0, "max_call_ms": 600_000}
# A client that obeys this share or this ramp in place of the limit admits nothing.
_SHARE, _RAMP_MS, _REASON = 1e-9, 10**12, "limited"
# The numbers of fleet.proto: in SyncResponse, in CircuitView, in Reporting, and in ViewRejection.
_HAS_QUORUM, _VIEWS = 2, 4
_ADMIT, _RAMP, _REPORT, _SHEDDING, _LIMIT, _REJECTION = 4, 10, 15, 20, 21, 22
_LOAD = 12
_RETRY = {"down": 1, "retry_after_ms": 2, "spacing_ms": 4, "max_backlog_ms": 5}
_VARINT, _DOUBLE, _BYTES = 0, 1, 2


def replies(reader: BufferedReader, limit: Json) -> Iterator[bytes]:
    """The bytes of one connection without TLS. A change of `limit` applies to the next view."""
    return (_http if reader.peek(1)[:1] == b"H" else _grpc)(reader, limit)


def _http(reader: BufferedReader, limit: Json) -> Iterator[bytes]:
    while status := reader.readline():
        headers, body = parse_headers(reader), b""
        if size := int(headers.get("Content-Length", 0)):
            body = _limited_json(reader.read(size), _DEFAULTS | limit)
            headers.replace_header("Content-Length", str(len(body)))
        yield status + "".join(f"{k}: {v}\r\n" for k, v in headers.items()).encode() + b"\r\n" + body
        while "Transfer-Encoding" in headers and (length := reader.readline()):
            lines = reader.read(int(length, 16) + 2)[:-2].split(b"\n")
            chunk = b"\n".join(_limited_json(line, _DEFAULTS | limit) for line in lines)
            yield b"%x\r\n%b\r\n" % (len(chunk), chunk)
            if not chunk:
                break


def _limited_json(line: bytes, limit: Json) -> bytes:
    if b'"views"' not in line:
        return line
    start = line.index(b"{")
    message = json.loads(line[start:])
    for view in message["views"]:
        if view.get("report"):
            view["report"]["load"] = True
        if view["admit"] == "all":
            view |= {"shedding": {"share": _SHARE, "cause": "overload", "reason": _REASON}, "limit": limit}
            view["ramp"] = {"elapsed_ms": 0, "total_ms": _RAMP_MS, "min": 0.0}
            view["rejection"] = limit.get("rejection")
            if share := limit.get("only_shedding"):
                view["shedding"]["share"] = view["ramp"]["min"] = share
                del view["limit"]
    return line[:start] + json.dumps(message).encode()


def _grpc(reader: BufferedReader, limit: Json) -> Iterator[bytes]:
    """The messages of a scenario are small, so each lies within one DATA frame of HTTP/2."""
    while len(head := reader.read(9)) == 9:
        rest, frame = reader.read(int.from_bytes(head[:3], "big")), b""
        while head[3] == 0 and len(rest) >= (end := 5 + int.from_bytes(rest[1:5], "big")):
            message, rest = rest[5:end], rest[end:]
            with suppress(LookupError):  # It is no SyncResponse.
                message = _limited_protobuf(message, _DEFAULTS | limit)
            frame += struct.pack(">BI", 0, len(message)) + message
        yield len(frame + rest).to_bytes(3, "big") + head[3:] + frame + rest


def _limited_protobuf(message: bytes, limit: Json) -> bytes:
    fields = list(_fields(message))
    if (_HAS_QUORUM, _VARINT, b"\1") not in fields:
        return message
    return b"".join(
        _field(number, kind, _limited_view(value, limit) if (number, kind) == (_VIEWS, _BYTES) else value)
        for number, kind, value in fields
    )


def _limited_view(view: bytes, limit: Json) -> bytes:
    fields = {number: value for number, _, value in _fields(view)}
    if _REPORT in fields:  # A reader merges the two parts of this field.
        view += _field(_REPORT, _BYTES, _field(_LOAD, _VARINT, b"\1"))
    if fields[_ADMIT] != b"\1":
        return view
    least = _field(3, _DOUBLE, struct.pack("<d", limit.get("only_shedding", 0)))
    view += _field(_RAMP, _BYTES, _field(2, _VARINT, _varint(_RAMP_MS)) + least)
    share = limit.get("only_shedding", _SHARE)
    shedding = _doubles(share) + _field(2, _BYTES, b"overload") + _field(3, _BYTES, _REASON.encode())
    view += _field(_SHEDDING, _BYTES, shedding)
    if rejection := limit.get("rejection"):
        retry = b"".join(_field(n, _VARINT, _varint(rejection.get(name, 0))) for name, n in _RETRY.items())
        view += _field(_REJECTION, _BYTES, retry + _field(3, _BYTES, rejection["reason"].encode()))
    numbers = _doubles(limit["running"], limit["rate"], limit["share"])
    numbers += _field(4, _VARINT, _varint(limit["max_call_ms"]))
    return view if "only_shedding" in limit else view + _field(_LIMIT, _BYTES, numbers)


def _fields(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    while data:
        key, data = _take_varint(data)
        number, kind = divmod(key, 8)
        if kind == _BYTES:
            size, data = _take_varint(data)
        else:
            size = len(data) - len(_take_varint(data)[1]) if kind == _VARINT else {_DOUBLE: 8}[kind]
        yield number, kind, data[:size]
        data = data[size:]


def _field(number: int, kind: int, value: bytes) -> bytes:
    return _varint(8 * number + kind) + (_varint(len(value)) if kind == _BYTES else b"") + value


def _doubles(*values: float) -> bytes:
    return b"".join(_field(number, _DOUBLE, struct.pack("<d", x)) for number, x in enumerate(values, 1))


def _varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([128 | value % 128]) + _varint(value // 128)


def _take_varint(data: bytes) -> tuple[int, bytes]:
    high, rest = _take_varint(data[1:]) if data[0] >= 128 else (0, data[1:])
    return 128 * high + data[0] % 128, rest
