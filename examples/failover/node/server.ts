/**
 * Streams an answer from OpenAI, and fails over to Anthropic. Start `brama dev`, and then:
 *
 *   npm install --install-links
 *   export BRAMA_ENDPOINTS=127.0.0.1:7401 OPENAI_API_KEY=... ANTHROPIC_API_KEY=...
 *   node server.ts
 *   curl --no-buffer --data 'Tell me a story' http://127.0.0.1:8000
 */

import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";

import { Anthropic } from "@anthropic-ai/sdk";
import { Client } from "brama-client";
import { OpenAI } from "openai";

// The SDKs' own retries would delay the failover, and multiply the load during an outage.
const openai = new OpenAI({ maxRetries: 0 });
const anthropic = new Anthropic({ maxRetries: 0 });

async function* askOpenAI(content: string, signal: AbortSignal): AsyncGenerator<string> {
  const request = { model: "gpt-4o", messages: [{ role: "user" as const, content }] };
  for await (const chunk of await openai.chat.completions.create({ ...request, stream: true }, { signal })) {
    const token = chunk.choices[0]?.delta.content;
    if (token) yield token;
  }
}

async function* askAnthropic(content: string, signal: AbortSignal): AsyncGenerator<string> {
  const request = {
    model: "claude-sonnet-4-5",
    max_tokens: 1024,
    messages: [{ role: "user" as const, content }],
  };
  for await (const event of await anthropic.messages.create({ ...request, stream: true }, { signal })) {
    if (event.type === "content_block_delta" && event.delta.type === "text_delta") yield event.delta.text;
  }
}

// Each provider has its own circuit, which all replicas of this service share.
const client = new Client({ service: "chat" });
const options = { policy: { adaptive: true }, streamTimeout: 5000 };
const providers = [
  { circuit: client.circuit("openai", options), ask: askOpenAI },
  { circuit: client.circuit("anthropic", options), ask: askAnthropic },
];

/** Another provider would refuse such a request too. */
function isBadRequest(error: unknown): boolean {
  return error instanceof OpenAI.BadRequestError || error instanceof Anthropic.BadRequestError;
}

async function answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const prompt = await text(request);
  const user = new AbortController();
  response.on("close", () => user.abort());
  for (const { circuit, ask } of providers) {
    try {
      const tokens = await circuit.callWithSignal((signal) => ask(prompt, signal), { signal: user.signal });
      // Until the first token, the user has seen nothing, so the next provider can still take over.
      const first = await tokens.next();
      response.writeHead(200, { "Content-Type": "text/plain; charset=utf-8", "X-Provider": circuit.name });
      if (!first.done) response.write(first.value);
      return await pipeline(tokens, response);
    } catch (error) {
      if (response.headersSent || user.signal.aborted) throw error;
      if (isBadRequest(error)) return void response.writeHead(400).end("the request is invalid\n");
    }
  }
  response.writeHead(503).end("no provider is available\n");
}

const server = createServer((request, response) => {
  // A cut connection tells the user that the answer is incomplete.
  answer(request, response).catch(() => response.destroy());
}).listen(Number(process.env.PORT ?? 8000), "127.0.0.1");
process.once("SIGTERM", () => server.close(() => void client.close()));
