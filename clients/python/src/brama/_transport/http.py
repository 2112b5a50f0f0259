"""Reads the status line and the headers of an HTTP response."""

from http.client import HTTPException, HTTPResponse
from io import BytesIO
from typing import Any

_MAX_HEAD_BYTES = 128 << 10
_FRAMING = (b"content-length:", b"transfer-encoding:", b"connection:")


class Response(HTTPResponse):
    """http.client takes `103 Early Hints` for the answer, and refuses more than 100 headers."""

    def begin(self) -> None:
        stream: Any = self.fp
        head: list[bytes] = []
        bytes_left = _MAX_HEAD_BYTES
        while line := stream.readline(bytes_left):
            if not (bytes_left := bytes_left - len(line)):
                raise HTTPException("the headers of the response are too long")
            if not head or line.lower().startswith(_FRAMING):
                head.append(line)
            elif line.isspace() and head[0].partition(b" ")[2].startswith(b"1"):
                head.clear()
            elif line.isspace():
                break
        filtered: Any = BytesIO(b"".join(head))
        self.fp = filtered
        try:
            super().begin()
        finally:
            self.fp = stream
