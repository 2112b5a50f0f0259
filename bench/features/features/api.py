"""The interfaces of a node for programs: HTTP with JSON, and gRPC."""

# The packages of gRPC are not among those of the linter.
# mypy: disable-error-code="import-not-found,import-untyped"

import functools
import http.client
import json
from collections.abc import Iterator, Mapping
from contextlib import closing
from typing import Any

import grpc
from google.protobuf import descriptor_pool, json_format, message_factory
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

from .process import PATIENCE, RowError

HOST = "127.0.0.1"
# What a failed call raises.
CALL_ERRORS: tuple[type[Exception], ...] = (RowError, OSError, http.client.HTTPException, grpc.RpcError)


class Http:
    """One connection, which is kept alive."""

    def __init__(self, port: int) -> None:
        self.port = port
        self._connection = http.client.HTTPConnection(HOST, port, timeout=PATIENCE)

    def close(self) -> None:
        """The next request connects again."""
        self._connection.close()

    def open(self, path: str, body: bytes | None = None, status: int = 200) -> http.client.HTTPResponse:
        """A GET, or with a body a POST. Returns when the head has arrived."""
        method = "GET" if body is None else "POST"
        self._connection.request(method, path, body, {"Content-Type": "application/json"})
        response = self._connection.getresponse()
        if response.status != status:
            raise RowError(f"{method} {path}: {response.status} {response.read()[:500]!r}")
        return response

    def text(self, path: str) -> str:
        return self.open(path).read().decode()

    def json(self, path: str, body: object = None) -> Any:
        return json.load(self.open(path, None if body is None else json.dumps(body).encode()))

    def stream(self, path: str, until: str) -> str:
        """Reads a stream on a connection of its own, up to a text."""
        received = bytearray()
        with closing(Http(self.port)) as own, own.open(path) as response:
            while part := response.read1(1 << 20):
                received += part
                if until.encode() in received[-len(part) - len(until) :]:
                    return received.decode(errors="replace")
        raise RowError(f"{path} has ended before {until!r}")


class Grpc:
    """One channel. It learns the messages from the node, so it needs no generated code."""

    def __init__(self, port: int) -> None:
        self._channel = grpc.insecure_channel(f"{HOST}:{port}", [("grpc.enable_http_proxy", 0)])
        self._pool = descriptor_pool.DescriptorPool(ProtoReflectionDescriptorDatabase(self._channel))
        self._method = functools.cache(self._find)

    def close(self) -> None:
        self._channel.close()

    def call(self, method: str, request: Mapping[str, object]) -> Any:
        """Calls `SERVICE/METHOD`. A response that is a stream is an iterator."""
        request_type, send = self._method(method)
        return send(json_format.ParseDict(request, request_type()), timeout=PATIENCE)

    def stream(self, method: str, request: Mapping[str, object]) -> Iterator[Any]:
        """As `call`, for a stream that the caller leaves."""
        responses = self.call(method, request)
        try:
            yield from responses
        finally:
            responses.cancel()

    def _find(self, method: str) -> tuple[Any, Any]:
        service, name = method.split("/")
        found = self._pool.FindServiceByName(f"brama.v1.{service}").methods_by_name[name]
        request, response = map(message_factory.GetMessageClass, (found.input_type, found.output_type))
        kind = self._channel.unary_stream if found.server_streaming else self._channel.unary_unary
        return request, kind(f"/brama.v1.{method}", request.SerializeToString, response.FromString)
