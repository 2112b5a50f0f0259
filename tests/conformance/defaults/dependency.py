"""An HTTP server. `GET /STATUS/CHUNKS/SECONDS` waits for so many seconds before each chunk."""

import asyncio
from contextlib import closing, suppress

from conformance.ports import HOST


async def _answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError, asyncio.IncompleteReadError):
        request = await reader.readuntil(b"\r\n\r\n")
        _, status, chunks, seconds = request.split()[1].split(b"/")
        head = b"HTTP/1.1 %s X\r\nContent-Length: %s\r\nConnection: close\r\n\r\n" % (status, chunks)
        for _ in range(int(chunks)):
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(reader.read(1), float(seconds))
                return  # The caller has left.
            writer.write(head + b"x")
            head = b""


async def serve(port: int) -> None:
    server = await asyncio.start_server(_answer, HOST, port, backlog=4096)
    await server.serve_forever()
