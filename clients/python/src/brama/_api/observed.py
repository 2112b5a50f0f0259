"""Observes the reads of an object that the caller keeps, such as a response or an SDK's stream.

A wrapper would miss the reads of the object's own methods, as in `stream.text_stream`. So the
object stays the same, and its class becomes a subclass with the same name.
"""

import io
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from functools import lru_cache, partial
from http.client import HTTPResponse, IncompleteRead
from typing import Any

from .._outcome.fields import stored_in
from .streams import Stream

Method = Callable[..., Any]
# Nested guards observe the same object. This bounds them if a function returns it again and again.
_MAX_OBSERVERS = 4


def unread_body(response: object) -> Any:
    """The part of a response through which its body will be read, or None if there is none."""
    fields = stored_in(response)
    if fields.get("is_closed") is False:  # httpx
        return fields.get("stream")
    # requests wraps the response of urllib3, which wraps that of http.client.
    inner = stored_in(fields.get("raw", response)).get("_fp", response)
    is_open = isinstance(inner, HTTPResponse) and type(inner.fp) is io.BufferedReader and inner.length != 0
    return inner if is_open else None


def observe(stream: Stream, target: Any) -> bool:
    """Passes the reads of `target` through `stream`. Returns false if its type forbids that."""
    if isinstance(target, HTTPResponse):
        stream.length, target.fp = target.length, io.BufferedReader(_Socket(stream, target))
        return True
    with suppress(Exception):  # A type can have slots, be written in C, or refuse subclasses.
        kind, fields = type(target), vars(target)
        streams = fields.get("_brama_streams", ())
        if target.__class__ is kind and len(streams) < _MAX_OBSERVERS:
            object.__setattr__(target, "__class__", _observing(kind, len(streams)))
            fields["_brama_streams"] = (*streams, stream)
            return True
    return False


class _Socket(io.RawIOBase):
    """Sees each packet of a body, also while one `read()` of the caller takes all of them."""

    def __init__(self, stream: Stream, response: HTTPResponse) -> None:
        self._stream, self._file = stream, response.fp
        # If a body states where it ends, its reader reaches the end of the file only after a cut.
        self._expects_more = bool(response.chunked or response.length)
        self._last = b""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file.raw, name)

    def readable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._file.fileno()

    def readinto(self, buffer: Any) -> int:
        with suppress(StopIteration):
            chunk = self._stream.read(partial(self._receive, len(buffer)))
            buffer[: len(chunk)] = chunk
            return len(chunk)
        return 0

    def _receive(self, size: int) -> bytes:
        if chunk := self._file.read1(size):
            self._last = chunk[-3:]
            return chunk
        # Some servers leave out the empty line after their last chunk, whose size is 0.
        if self._expects_more and self._last != b"0\r\n":
            self._stream.attempt.raised(IncompleteRead(b""))
        raise StopIteration

    def close(self) -> None:
        self._stream.close()
        self._file.close()
        super().close()


def _iterate(stream: Stream, method: partial[Any], each: Method) -> Any:
    items = method()
    return items if items is method.args[0] else each(stream, items)


def _each(stream: Stream, items: Iterator[Any]) -> Iterator[Any]:
    with suppress(StopIteration):
        while True:
            yield stream.read(items.__next__)


async def _each_async(stream: Stream, items: AsyncIterator[Any]) -> AsyncIterator[Any]:
    with suppress(StopAsyncIteration):
        while True:
            yield await stream.read_async(items.__anext__)


def _enter(stream: Stream, method: partial[Any], read: Method) -> Any:
    """The entry of a manager sends the request, and gives the stream."""

    def on_entry(entered: object) -> None:
        stream.attempt.timeout = None  # As for each returned context manager, it limits the entry.
        if entered is not method.args[0]:
            observe(stream, entered)
        stream.hand_over()

    return read(stream, method, on_entry)


def _exit(stream: Stream, method: partial[Any]) -> Any:
    # A failed read has ended the call already, so any other error is the reader's own.
    stream.attempt.end("ignored" if any(method.args[1:2]) else "successes")
    return method()


def _close(stream: Stream, method: partial[Any]) -> Any:
    stream.close()
    return method()


# Each of these gets the stream, and the original method with its object and its arguments.
_OVERRIDES: dict[str, Method] = {
    "__next__": Stream.read,
    "__anext__": Stream.read_async,
    "__iter__": partial(_iterate, each=_each),
    "__aiter__": partial(_iterate, each=_each_async),
    "__enter__": partial(_enter, read=Stream.read),
    "__aenter__": partial(_enter, read=Stream.read_async),
    **dict.fromkeys(("__exit__", "__aexit__"), _exit),
    **dict.fromkeys(("close", "aclose"), _close),
}


@lru_cache(256)
def _observing(kind: type, index: int) -> type:
    """A subclass of `kind` that tells the object's stream with this index of each read."""

    def overriding(name: str) -> Method:
        override, method = _OVERRIDES[name], getattr(kind, name)
        return lambda self, /, *args, **kwargs: override(
            self._brama_streams[index], partial(method, self, *args, **kwargs)
        )

    methods = {name: overriding(name) for name in _OVERRIDES if getattr(kind, name, None)}
    return type(kind.__name__, (kind,), {"__slots__": (), "__module__": kind.__module__, **methods})
