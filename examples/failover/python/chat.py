"""Streams an answer from OpenAI, and fails over to Anthropic. ../README.md says how to run it."""

import logging
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager

import anthropic
import openai
from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import StreamingResponse

import brama

# The SDKs' own retries would delay the failover, and multiply the load during an outage.
gpt = openai.AsyncOpenAI(max_retries=0)
claude = anthropic.AsyncAnthropic(max_retries=0)


async def ask_openai(prompt: str) -> AsyncGenerator[str]:
    async with await gpt.chat.completions.create(
        model="gpt-4o", messages=[{"role": "user", "content": prompt}], stream=True
    ) as chunks:
        async for chunk in chunks:
            if chunk.choices and (text := chunk.choices[0].delta.content):
                yield text


async def ask_anthropic(prompt: str) -> AsyncGenerator[str]:
    async with claude.messages.stream(
        model="claude-haiku-4-5", max_tokens=1024, messages=[{"role": "user", "content": prompt}]
    ) as stream:
        async for text in stream.text_stream:
            yield text


# Each provider has its own circuit, which all replicas of this service share.
client = brama.Client(service="chat", opentelemetry=True)
providers = [
    (client.circuit("openai", brama.Policy(adaptive=True), stream_timeout=5), ask_openai),
    (client.circuit("anthropic", brama.Policy(adaptive=True), stream_timeout=5), ask_anthropic),
]


@asynccontextmanager
async def lifespan(_app: FastAPI) -> AsyncIterator[None]:
    with client:  # Reports the last outcomes at the shutdown.
        async with gpt, claude:
            yield


app = FastAPI(lifespan=lifespan)


@app.post("/")
async def answer(request: Request) -> StreamingResponse:
    prompt = (await request.body()).decode(errors="replace")
    for circuit, ask in providers:
        try:
            texts = circuit.call(ask, prompt)
            # Until the first text, the user has seen nothing, so the next provider can take over.
            first = await anext(texts, "")
        except (openai.BadRequestError, anthropic.BadRequestError) as error:
            raise HTTPException(400, "the request is invalid") from error
        except brama.Rejected:
            continue  # The client logs when its rejections begin and end.
        except Exception as error:
            logging.warning("%s has failed: %r", circuit.name, error)
            continue
        headers = {"X-Provider": circuit.name}
        return StreamingResponse(forward(first, texts), headers=headers, media_type="text/plain")
    raise HTTPException(503, "no provider is available")


async def forward(first: str, rest: AsyncGenerator[str]) -> AsyncIterator[str]:
    """An error cuts the connection, which tells the user that the answer is incomplete."""
    async with aclosing(rest):
        yield first
        async for text in rest:
            yield text
