/** A call ends with the body of its response. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type ServerResponse } from "node:http";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import * as undici from "undici";

import {
  type Circuit,
  type CircuitOptions,
  Client,
  guardFetch,
  RejectedError,
  TimeoutError,
} from "../src/index.js";
import { withoutStalls } from "./fake-time.js";
import { listen, Program, totals, until } from "./support.js";

/** The response that is still open. */
let open: ServerResponse;
const server = createServer(({ url }, response) => {
  open = response.setHeader("Content-Type", "application/json");
  if (url === "/moved") response.writeHead(302, { Location: "/whole" }).end();
  else if (url === "/whole") response.writeHead(201, "Made").end("[1]");
  else if (url === "/half") response.write("[");
  else response.flushHeaders();
});
const origin = listen(server).then((address) => `http://${address}`);
after(() => server.closeAllConnections());

type Get = (circuit: Circuit, path: string, init?: RequestInit) => Promise<Response>;
const WAYS: Record<string, Get> = {
  guardFetch: async (circuit, path, init) => guardFetch(circuit)((await origin) + path, init),
  "a returned response": (circuit, path, init) =>
    circuit.call(async () => fetch((await origin) + path, init)),
};

function alone(options: CircuitOptions = {}): Circuit {
  const logger = { debug: String, info: String, warn: String };
  return withoutStalls(new Client({ standalone: true, logger })).circuit("pay", options);
}

for (const [way, get] of Object.entries(WAYS)) {
  test(`${way}: of 120 hanging bodies, five are sent`, async () => {
    for (const path of ["/silent", "/half"]) {
      const circuit = alone({ policy: { maxAttempts: "off", classes: { timeout: 5 } } });
      for (let count = 0; count < 120; count++) {
        const caller = new AbortController();
        const read = async (): Promise<string> => {
          const response = await get(circuit, path, { signal: caller.signal });
          setTimeout(() => caller.abort(new DOMException("", "TimeoutError")), 10);
          return response.text();
        };
        await assert.rejects(read(), count < 5 ? DOMException : RejectedError);
      }
      assert.deepEqual(await totals(circuit), [0, 5, 0, 115]);
    }
  });

  test(`${way}: chunks pass at once, and a cut connection is a failure`, async () => {
    const circuit = alone();
    const reader = (await get(circuit, "/half")).body?.getReader({ mode: "byob" });
    assert.deepEqual((await reader?.read(new Uint8Array(9)))?.value, Uint8Array.from(Buffer.from("[")));
    open.destroy();
    await assert.rejects(async () => reader?.read(new Uint8Array(9)), TypeError);
    assert.deepEqual(await totals(circuit), [0, 1, 0, 0]);
  });

  test(`${way}: an unread or cancelled body is a success, also for a probe`, async () => {
    for (const path of ["/whole", "/half", "/silent"]) {
      const circuit = alone();
      await (await get(circuit, path)).body?.cancel();
      await circuit.open({ expiry: 0 });
      await get(circuit, path);
      open.destroy();
      await until(() => circuit.state === "closed");
      assert.deepEqual([await totals(circuit), circuit.gate.isIdle], [[2, 0, 0, 0], true]);
    }
  });
}

test("the response keeps its identity, its attributes and all ways to read it", async () => {
  const [circuit, url] = [alone(), await origin];
  const readers: ((response: Response) => Promise<string>)[] = [
    async (response) => JSON.stringify(await response.json()),
    async (response) => (await response.blob()).text(),
    async (response) => Buffer.from(await response.bytes()).toString(),
    (response) =>
      text(Readable.fromWeb(response.body?.pipeThrough(new TextDecoderStream()) ?? assert.fail())),
  ];
  for (const send of [fetch, undici.fetch as unknown as typeof fetch]) {
    for (const read of readers) {
      const original = await send(`${url}/moved`);
      assert.equal(await circuit.call(() => original), original);
      for (const each of [original.clone().clone(), original]) {
        assert.deepEqual(
          [each.constructor, each.url, each.redirected, each.status, each.statusText, each.bodyUsed],
          [original.constructor, `${url}/whole`, true, 201, "Made", false],
        );
        assert.deepEqual([await read(each), each.bodyUsed], ["[1]", true]);
      }
    }
  }
  const chunk = Buffer.from("own");
  const own = await circuit.call(() => new Response(ReadableStream.from([chunk])));
  assert.equal((await own.body?.getReader().read())?.value, chunk);
  assert.deepEqual(await totals(circuit), [9, 0, 0, 0]);
});

test("streamTimeout ends a silent body and its connection, also with awaitBody", async () => {
  for (const awaitBody of [false, true]) {
    const circuit = alone({ streamTimeout: 500 });
    const closed = once(server, "request").then(() => once(open, "close"));
    const response = guardFetch(circuit, { awaitBody })(`${await origin}/half`);
    await Promise.all([assert.rejects(async () => (await response).text(), TimeoutError), closed]);
    assert.deepEqual(await totals(circuit), [0, 1, 0, 0]);
  }
});

test("timeout does not cut a body, unless awaitBody waits for it", async () => {
  const [circuit, url] = [alone({ timeout: 1000 }), `${await origin}/half`];
  const body = (await guardFetch(circuit)(url)).text();
  await sleep(1100);
  open.end("1]");
  assert.equal(await body, "[1]");
  await assert.rejects(guardFetch(circuit, { awaitBody: true })(url), TimeoutError);
  assert.equal(await (await guardFetch(circuit, { awaitBody: true })(`${await origin}/whole`)).text(), "[1]");
  assert.deepEqual(await totals(circuit), [2, 1, 0, 0]);
});

test("a dropped body frees its connection when it is collected", async () => {
  const closed = once(server, "request").then(() => once(open, "close"));
  const program = new Program(
    `const circuit = new brama.Client({ standalone: true }).circuit("pay");
    await brama.guardFetch(circuit)("${await origin}/half").then(() => undefined);
    setInterval(gc, 100);`,
    { NODE_OPTIONS: "--expose-gc" },
  );
  await closed;
  assert.equal(await Promise.race([program.exit, sleep(100, "runs")]), "runs");
});
