/** A real SDK, minified and with streams, and the 403 of a quota. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { createReadStream } from "node:fs";
import { createServer, type ServerResponse } from "node:http";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { compileFunction } from "node:vm";

import { build } from "esbuild";
import { OpenAI } from "openai";

import {
  type BreakerOptions,
  type Circuit,
  CircuitBreaker,
  Client,
  type ClientOptions,
  type FetchOptions,
  guardFetch,
  isolate,
  TimeoutError,
} from "../src/index.js";
import { withoutStalls } from "./fake-time.js";
import { Cluster, listen, readme, temporaryFolder, totals, until } from "./support.js";

const CHAT = { model: "model", messages: [] };
const server = createServer(({ url = "" }, response) => {
  const answer = url.split("/")[1];
  response.setHeader("Connection", "close");
  if (answer === "hang") return;
  if (answer === "quota") response.writeHead(403, { "Retry-After": "600" });
  else if (answer === "forbidden") response.writeHead(403);
  else response.write('data: {"choices":[]}\n\n');
  if (answer !== "half")
    response.end(answer === "broken" ? 'data: {"error":{"type":"server_error"}}\n\n' : "");
});
const origin = listen(server).then((address) => `http://${address}`);
let client: Client;
let Minified: typeof OpenAI;

before(async () => {
  const outfile = join(temporaryFolder(), "openai.cjs");
  await build({
    entryPoints: [require.resolve("openai")],
    bundle: true,
    minify: true,
    platform: "node",
    outfile,
  });
  Minified = (createRequire(__filename)(outfile) as { OpenAI: typeof OpenAI }).OpenAI;
  client = withoutStalls(new Client((await Cluster.start()).options));
});
after(() => server.closeAllConnections());
after(() => client.close(1));

async function sdk(answer: string, Sdk = OpenAI): Promise<OpenAI> {
  return new Sdk({ baseURL: `${await origin}/${answer}`, apiKey: "key", maxRetries: 0 });
}

/** The outcome of the circuit's only call, or the class and the meaning of its failure. */
async function verdict(circuit: Circuit): Promise<string> {
  const { successes, failures, data } = await circuit.status();
  if (failures === 0) return successes > 0 ? "success" : "ignored";
  return `${Object.keys(data.last_classes ?? {}).join()} ${String(data.last_meaning)}`;
}

type Action = (signal: AbortSignal) => Promise<unknown>;

/** The signal aborts when the server has the request. */
async function aborted(
  action: Action,
  reason?: Error,
  options: Partial<BreakerOptions> = {},
): Promise<string> {
  const breaker = new CircuitBreaker(action, {
    client,
    name: randomUUID(),
    timeout: false,
    policy: { adaptive: true },
    ...options,
  });
  await breaker.circuit.register();
  const controller = new AbortController();
  void once(server, "request").then(() => controller.abort(reason));
  await assert.rejects(breaker.fire(controller.signal));
  return verdict(breaker.circuit);
}

test("a signal proves an abort, also in a minified bundle", async () => {
  const { models, baseURL } = await sdk("hang", Minified);
  const actions: Action[] = [(signal) => models.list({ signal }), (signal) => fetch(baseURL, { signal })];
  for (const action of actions) {
    for (const reason of [undefined, new Error("the user has left")])
      assert.equal(await aborted(action, reason), "ignored");
    assert.equal(await aborted(action, new DOMException("", "TimeoutError")), "timeout timeout");
    assert.equal(await aborted(action, undefined, { dropLimit: 0 }), "timeout timeout");
  }
});

test("an aborted signal among the arguments excuses no other error", async () => {
  const url = await origin;
  for (const fields of [{ message: "boom" }, { status: 503 }, { code: "ECONNRESET" }]) {
    const error = Object.assign(new Error("aborted"), fields);
    assert.match(await aborted(() => fetch(url).then(() => Promise.reject(error))), / failure$/);
  }
});

test("the timeout of a minified SDK means a timeout, also without its cause", async () => {
  const { models } = await sdk("hang", Minified);
  const error: unknown = await models.list({ timeout: 20 }).catch((thrown: unknown) => thrown);
  assert.ok(error instanceof Error && error.cause);
  for (const expected of ["timeout timeout", "Error timeout"]) {
    const circuit = client.circuit(randomUUID(), { policy: { adaptive: true } });
    await circuit.register(); // A wait for that would excuse the timeout.
    await assert.rejects(circuit.call(() => Promise.reject(error)));
    assert.equal(await verdict(circuit), expected);
    delete error.cause;
  }
});

test("a 403 with Retry-After is throttled, only for an adaptive circuit without a rule", async () => {
  const cases: [string, boolean, FetchOptions, string][] = [
    ["quota", true, {}, "403 throttled"],
    ["forbidden", true, {}, "success"],
    ["quota", false, {}, "success"],
    ["quota", true, { isFailure: () => false }, "success"],
  ];
  for (const [answer, adaptive, options, expected] of cases) {
    const circuit = client.circuit(randomUUID(), { policy: { adaptive, honorRetryAfter: true } });
    await circuit.register();
    assert.equal((await guardFetch(circuit, options)(`${await origin}/${answer}`)).status, 403);
    assert.deepEqual([await verdict(circuit), circuit.state], [expected, "closed"]);
  }
});

async function read(
  chunks: Promise<AsyncIterable<unknown>>,
  onChunk: (chunk: unknown) => unknown = String,
): Promise<void> {
  for await (const chunk of await chunks) onChunk(chunk);
}

test("the README's recipe sees how a stream ends", async (t) => {
  t.after(isolate());
  const [, code = ""] = /```js\n([^`]*const ask =[^`]*)```/.exec(readme()) ?? [];
  const recipe = compileFunction(`${code} return { model, ask };`, ["CircuitBreaker"]) as (type: unknown) => {
    model: CircuitBreaker;
    ask: (openai: OpenAI, request: object) => Promise<AsyncIterable<unknown>>;
  };
  const { model, ask } = recipe(CircuitBreaker);
  await read(ask(await sdk("good"), CHAT));
  await assert.rejects(read(ask(await sdk("broken"), CHAT)));
  assert.deepEqual(await totals(model.circuit), [1, 1, 0, 0]);
});

test("the stream of an SDK keeps its type, and a timeout ends its request", async () => {
  const circuit = withoutStalls(new Client({ standalone: true })).circuit("model");
  const { completions } = (await sdk("half")).chat;
  const closed = once(server, "request").then(([, response]) => once(response as ServerResponse, "close"));
  const stream = await completions.create({ ...CHAT, stream: true });
  const guarded = circuit.call(() => stream, { streamTimeout: 50 });
  assert.equal(await guarded, stream);
  await Promise.all([assert.rejects(read(guarded), TimeoutError), closed]);
  assert.deepEqual(await totals(circuit), [0, 1, 0, 0]);
});

test("a stream that its SDK ends silently is a failure for a deadline, but not for a user", async () => {
  const { completions } = (await sdk("half")).chat;
  for (const [name, expected] of [
    ["TimeoutError", [0, 1, 0, 0]],
    ["AbortError", [0, 0, 1, 0]],
  ] as const) {
    const circuit = withoutStalls(new Client({ standalone: true })).circuit("model");
    const user = new AbortController();
    const stream = circuit.callWithSignal(
      (signal) => completions.create({ ...CHAT, stream: true }, { signal }),
      { signal: user.signal },
    );
    await read(stream, () => setImmediate(() => user.abort(new DOMException("", name)))).catch(String);
    assert.deepEqual(await totals(circuit), expected);
  }
});

async function warningsOf(
  actions: (() => unknown)[],
  options: ClientOptions = {},
  name = "model",
): Promise<string[]> {
  const warnings: string[] = [];
  const logger = { debug: String, info: String, warn: (text: string) => warnings.push(text) };
  const circuit = new Client({ standalone: true, logger, ...options }).circuit(name);
  for (const action of actions) await circuit.call(action);
  await until(async () => (await circuit.status()).successes === actions.length);
  return warnings;
}

test("a stream that nobody iterates is a success, and causes one warning for its type", async (t) => {
  const { completions } = (await sdk("good")).chat;
  const stream = (): Promise<unknown> => completions.create({ ...CHAT, stream: true });
  const manager = (): unknown => completions.stream(CHAT).on("error", String);
  const held = (): unknown => ({ stream: new ReadableStream() });
  const warnings = await warningsOf([stream, stream, manager, held]);
  assert.deepEqual(
    warnings.map((text) => /\((\w+)\).*Iterate/.exec(text)?.[1]),
    ["Stream", "ChatCompletionStream", "ReadableStream"],
  );
  assert.deepEqual(await warningsOf([stream], { warnUnseen: false }), []);
  process.env.BRAMA_WARN_UNSEEN = "0";
  t.after(() => delete process.env.BRAMA_WARN_UNSEEN);
  assert.deepEqual(await warningsOf([stream]), []);
});

test("finished results cause no warning", async () => {
  const { models, chat, baseURL } = await sdk("good");
  const ended = chat.completions.stream(CHAT);
  await ended.done().catch(String);
  const results = [
    [],
    { stream: true },
    new Map(),
    ended,
    await models.list(),
    await fetch(baseURL),
    createReadStream(__filename).destroy(),
  ];
  assert.deepEqual(await warningsOf(results.map((result) => () => result)), []);
});

test("the log escapes what reorders a line, and no other letter", async () => {
  const [warning = ""] = await warningsOf([() => new ReadableStream()], {}, "bü\u202ecd");
  assert.match(warning, /^a call of bü\\u202ecd has/);
});
