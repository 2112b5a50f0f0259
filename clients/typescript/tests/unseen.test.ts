/** Results that are no plain success: responses and lazy queries. sdks.test.ts has streams. */

import assert from "node:assert/strict";
import { createServer, get } from "node:http";
import { test } from "node:test";

import axios from "axios";
import { request } from "undici";

import { type Circuit, CircuitBreaker, Client, guardFetch, type Policy } from "../src/index.js";
import { listen, until } from "./support.js";

class SelectQueryBuilder {
  readonly execute = (): never => assert.fail();
  readonly toOperationNode = (): never => assert.fail();
}

const logger = { debug: String, info: String, warn: String };

function alone(policy: Policy = {}): Circuit {
  return new Client({ standalone: true, logger }).circuit("pay", { policy });
}

test("a returned response of each library counts by its status, and the caller gets it", async () => {
  const server = createServer(({ url }, response) =>
    response.writeHead(Number(url?.slice(1)), { connection: "close" }).end("body"),
  );
  const origin = `http://${await listen(server)}`;
  const libraries: ((url: string) => Promise<unknown>)[] = [
    (url) => fetch(url),
    (url) => request(url),
    (url) => axios.get(url, { proxy: false, validateStatus: null }),
    (url) => new Promise((resolve) => get(url, (response) => resolve(response.resume()))),
    (url) =>
      Promise.resolve({ error: {}, data: null, count: null, status: Number(url.slice(-3)), statusText: "" }),
  ];
  for (const library of libraries) {
    const circuit = alone();
    for (const status of [200, 404, 429, 503])
      assert(await circuit.call(() => library(`${origin}/${status}`)));
    const { successes, failures } = await circuit.status();
    assert.deepEqual([successes, failures], [2, 2]);
  }
  assert.equal(await (await alone().call(() => fetch(`${origin}/500`))).text(), "body");
});

test("a record with a status and the program's own rule stay successes", async () => {
  const circuit = alone({ classes: { 401: 1 } });
  for (const result of [{ status: 503 }, { statusCode: 500, headers: {} }]) await circuit.call(() => result);
  for (const status of [401, 503]) {
    const send = (): Promise<Response> => Promise.resolve(new Response(null, { status }));
    await guardFetch(circuit, { fetch: send, isFailure: () => false })("http://127.0.0.1/");
  }
  assert.equal((await circuit.status()).successes, 4);
});

test("a 4xx is a success whose status is reported, unless a rule has a number for it", async () => {
  const circuit = alone({ classes: { "4xx": 3, 401: "ignored", 404: "ignored" } });
  for (const status of [401, 200, 404, 401, 400]) await circuit.call(() => new Response(null, { status }));
  const [item] = circuit.gate.recorder.take(circuit.gate.name, true).map((taken) => taken.item);
  assert.deepEqual(
    [item?.summary.successes, item?.classes, item?.client_errors],
    [4, { 400: 1 }, { 401: 2, 404: 1 }],
  );
});

test("a query is ignored with one warning, but its third probe closes the circuit", async () => {
  const warnings: string[] = [];
  const client = new Client({ standalone: true, logger: { ...logger, warn: (text) => warnings.push(text) } });
  const circuit = client.circuit("rows");
  const query = (): Promise<unknown> => circuit.call(() => new SelectQueryBuilder());
  for (let count = 0; count < 5; count++) await query();
  assert.equal((await circuit.status()).ignored, 5);
  assert.match(warnings.join("\n"), /^.*a query that has not run \(SelectQueryBuilder\).*$/);
  await circuit.open({ expiry: 1 });
  await until(() => circuit.state === "half_open");
  for (const expected of ["half_open", "half_open", "closed"]) {
    await query();
    assert.equal(circuit.state, expected);
  }
});

test("without a cluster, client errors count only as stated failures", async () => {
  const opens = async (policy: Policy, fields: object): Promise<boolean> => {
    const circuit = alone(policy);
    for (let count = 0; count < 10; count++)
      await circuit.call(() => Promise.reject(Object.assign(new Error(), fields))).catch(String);
    return circuit.state === "open";
  };
  const adaptive = { adaptive: true };
  for (const wrong of [
    { status: 404 },
    { status: 401 },
    { code: "23505", severity: "ERROR" },
    { code: 5, details: "", metadata: {} },
  ])
    assert.deepEqual([await opens(adaptive, wrong), await opens({}, wrong)], [false, false]);
  const stated = alone({ maxAttempts: 1 });
  (await stated.acquire()).fail("no such user", { errorClass: 404 });
  assert.equal(stated.state, "open");
  const missing = (): Promise<never> => Promise.reject(Object.assign(new Error(), { status: 404 }));
  const breaker = new CircuitBreaker(missing, {
    name: "opossum",
    client: stated.client,
    policy: { maxAttempts: 1 },
  });
  await assert.rejects(breaker.fire());
  assert.ok(breaker.opened);
  for (const real of [
    { status: 401, code: "invalid_api_key" },
    { status: 503 },
    { status: 400, retryAfter: 1 },
    { code: "ECONNRESET" },
    {},
  ])
    assert(await opens(adaptive, real));
  assert(await opens({ ...adaptive, classes: { 404: 3 } }, { status: 404 }));
  const circuit = alone(adaptive);
  await circuit.open({ expiry: 1 });
  await until(() => circuit.state === "half_open");
  (await circuit.acquire()).fail({ status: 404 });
  assert.equal(circuit.state, "closed");
});

test("the client calls no getter of the program's response", async () => {
  let reads = 0;
  class Answer {
    readonly headers = {};
    get status(): number {
      reads += 1;
      return 503;
    }
  }
  await new Client({ standalone: true }).circuit("pay").call(() => new Answer());
  assert.equal(reads, 0);
});
