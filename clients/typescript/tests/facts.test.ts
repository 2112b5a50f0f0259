/** The facts of failures: where the client finds them, and what it reports. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { View } from "../src/admission/view.js";
import type { Facts, Item } from "../src/base/wire.js";
import { type Circuit, Client, type ClientOptions, RejectedError } from "../src/index.js";
import { describeError } from "../src/outcome/failure.js";
import { findingsOf } from "../src/outcome/findings.js";
import { HOST, reservePort } from "./support.js";

function error(fields: object, message = "boom"): Error {
  return Object.assign(new Error(message), fields);
}

function factsOf(thrown: unknown): Facts | undefined {
  return describeError(thrown).facts;
}

/** The items that wait after these calls, since no node answers. */
async function itemsOf(
  calls: (circuit: Circuit) => Promise<unknown>,
  options: ClientOptions = {},
): Promise<Item[]> {
  const logger = { debug: String, info: String, warn: String };
  const endpoints = `${HOST}:${await reservePort()}`;
  const client = new Client({
    endpoints,
    logger,
    reportInterval: 60_000,
    onUnreachable: "allow",
    ...options,
  });
  const circuit = client.circuit("pay");
  await calls(circuit).catch(String);
  const items = circuit.gate.recorder.take(circuit.gate.name, true).map(({ item }) => item);
  await client.close(1);
  return items;
}

test("facts are found by their shapes", () => {
  const refused = error({ code: "ECONNREFUSED" });
  const quota = { error: { status: "PERMISSION_DENIED", errors: [{ reason: "rateLimitExceeded" }] } };
  const cases: [object, Facts][] = [
    [
      { statusCode: 402, code: "lost", raw: { type: "card_error" } },
      { status: 402, codes: ["lost", "card_error"] },
    ],
    [
      { response: { status: 403, data: quota }, code: "ERR_BAD_REQUEST" },
      { status: 403, codes: ["rateLimitExceeded", "PERMISSION_DENIED"] },
    ],
    [
      { code: 404, headers: {}, body: '{"reason":"NotFound"}' },
      { status: 404, codes: ["NotFound"] },
    ],
    [
      { status: 400, name: "Own", code: "a", reason: "b", error: "c", type: "d" },
      { status: 400, codes: ["a", "b", "c", "Own"] },
    ],
    [
      { name: "ThrottlingException", $fault: "client" },
      { codes: ["ThrottlingException"], types: ["ThrottlingException"] },
    ],
    [
      { data: { error: "ratelimited" }, retryAfter: 2 },
      { codes: ["ratelimited"], retry_after_ms: 2000 },
    ],
    [
      { status: 429, headers: { "Retry-After": "1", "Retry-After-Ms": ["2.5"] } },
      { status: 429, retry_after_ms: 3 },
    ],
    [{ status: 502, cause: error({ status: 404 }) }, { status: 404 }],
    [{ status: 404, cause: error({ code: 14, details: "", metadata: {} }) }, { codes: ["UNAVAILABLE"] }],
    [
      { status: 404, originalError: refused },
      { status: 404, network: true },
    ],
    [
      { status: 404, cause: error({}, "Request timed out.") },
      { status: 404, timeout: true },
    ],
    [{ detail: error({ code: "ETIMEDOUT" }) }, { timeout: true }],
    [
      { errors: [error({ status: 404 }), error({ status: 503 })] },
      { members: [{ status: 404 }, { status: 503 }] },
    ],
    [{ httpStatus: 500, retryAfter: 0 }, { status: 500 }],
  ];
  for (const [fields, facts] of cases) assert.deepEqual(factsOf(error(fields)), facts);
});

test("other numbers, texts, and what the class says are no facts", () => {
  const errors = [
    ...[{ status: 127 }, { code: 404 }, { errno: 404 }, { code: 5 }, { code: "the card of Ann" }].map(
      (each) => error(each),
    ),
    ...[error({ code: "ECONNREFUSED" }), error({ code: 14, details: "", metadata: {} })],
    ...[error({ status: 500 }, "the session has timed out"), error({}, "the timeout must be positive")],
    ...[new RejectedError("other", "open", "NotFound", 100), "boom", null],
  ];
  for (const each of errors) assert.equal(factsOf(each), undefined, JSON.stringify(each));
});

test("hostile errors do no harm", () => {
  const endless = (): object => new Proxy({}, { get: endless });
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  for (const each of [endless(), proxy, error({ cause: proxy })]) assert.equal(factsOf(each), undefined);
  const odd = Object.defineProperty(error({ status: 400, code: "a" }), "body", { get: () => assert.fail() });
  assert.deepEqual(factsOf(Object.assign(odd, { cause: odd, error: odd })), { status: 400, codes: ["a"] });
});

test("a class of the program has no facts, and the setting for reasons changes none", async () => {
  const declined = error({ status: 402, code: "lost", retryAfterMs: 5 });
  const call = (circuit: Circuit): Promise<never> => circuit.call(() => Promise.reject(declined));
  const entry = { class: "402", failures: 1, status: 402, retry_after_ms: 5 };
  const cases: [Item[], unknown][] = [
    [await itemsOf(call), [{ ...entry, codes: ["lost"] }]],
    [
      await itemsOf(async (circuit) => (await circuit.acquire()).fail(declined), { reasons: "text" }),
      [{ ...entry, codes: ["lost"] }],
    ],
    [await itemsOf(call, { classify: () => "own" }), undefined],
    [
      await itemsOf(async (circuit) => (await circuit.acquire()).fail(declined, { errorClass: 402 })),
      undefined,
    ],
  ];
  for (const [[item], facts] of cases)
    assert.deepEqual([item?.facts, item?.retry_after_ms], [facts, undefined]);
});

test("equal facts share an entry, the newest comes last, and entries are bounded", async () => {
  const fail = (codes: string[]): Promise<Item[]> =>
    itemsOf(async (circuit) => {
      const calls = await Promise.all(codes.map(() => circuit.acquire()));
      calls.forEach((call, index) => call.fail({ status: 400, code: codes[index], retryAfterMs: index + 1 }));
    });
  const [item] = await fail(["a", "b", "a"]);
  assert.deepEqual(
    item?.facts?.map((each) => [each.codes, each.failures, each.retry_after_ms].join()),
    ["b,1,2", "a,2,3"],
  );
  const items = await fail(Array.from({ length: 1100 }, (_, index) => `c${index}`));
  assert(items.length <= 65 && items.every(({ facts = [] }) => facts.length <= 16));
  assert.equal(
    items.reduce((sum, { summary }) => sum + (summary.failures ?? 0), 0),
    1100,
  );
});

test("old outcomes keep their classes and facts, within the limits of an item", async () => {
  const failOld = (...rounds: object[][]): Promise<Item[]> =>
    itemsOf(async (circuit) => {
      for (const errors of rounds) {
        for (const fields of errors) await circuit.call(() => Promise.reject(error(fields))).catch(String);
        circuit.gate.recorder.buffer.expire(Infinity);
      }
    });
  const missing = { status: 404, code: "missing" };
  const [old, ...others] = await failOld([missing, { status: 503 }], [missing]);
  assert.deepEqual([old?.generation, old?.classes, others], [0, { 404: 2, 503: 1 }, []]);
  assert.deepEqual(old?.facts, [{ class: "404", failures: 2, status: 404, codes: ["missing"] }]);

  const many = Array.from({ length: 20 }, (_, index) => [{ status: 400 + index, code: "wrong" }]);
  const [full] = await failOld(...many);
  assert.deepEqual(
    [full?.summary.failures, Object.keys(full?.classes ?? {}).length, full?.facts?.length],
    [20, 16, 16],
  );
});

test("the facts of large groups fit into a request", async () => {
  const member = (name: string): object => ({ name: name.padEnd(128, "x") });
  const items = await itemsOf(async (circuit) => {
    const calls = await Promise.all(Array.from({ length: 250 }, () => circuit.acquire()));
    calls.forEach((call, index) =>
      call.fail(new AggregateError(Array.from("abcdefgh", (each) => member(`${each}${index}`)))),
    );
  });
  assert.equal(items[0]?.facts?.[0]?.members?.length, 8);
  assert(JSON.stringify(items).length < 250_000);
});

test("a group that the search cannot finish does not count as a client error", () => {
  const group = (length: number): Error =>
    new AggregateError(Array.from({ length }, () => error({ status: 404 })));
  assert.deepEqual(factsOf(group(100)), { status: 404 });
  assert.deepEqual(factsOf(group(1000)), { members: [{ status: 404 }, {}] });
});

test("an error that only records the call site is no second failure", () => {
  class CallSite extends Error {}
  class PoolClosed extends Error {}
  const wrapped = (fields: object): Facts =>
    findingsOf(error({ cause: error({ status: 404 }), ...fields })).facts;
  for (const fields of [
    { callSite: new Error("lookup") },
    { at: new Error() },
    { at: new Error("called from here") },
    { at: new CallSite("lookup") },
  ])
    assert.deepEqual(wrapped(fields), { status: 404 });
  const failures: [object, Facts][] = [
    [{ rollbackError: new Error("Connection terminated unexpectedly") }, {}],
    [{ originalError: new RangeError("Maximum call stack size exceeded") }, {}],
    [{ at: new PoolClosed() }, { types: ["PoolClosed"] }],
    [{ origin: error({ code: "ECONNRESET" }, "") }, { network: true }],
    [{ origin: new Error("Request timed out") }, { timeout: true }],
    [{ origin: new Error("", { cause: error({ status: 503 }) }) }, { status: 503 }],
  ];
  for (const [fields, facts] of failures)
    assert.deepEqual(wrapped(fields), { members: [{ status: 404 }, facts] });
});

test("the caller can still read the body of an error", async () => {
  for (const name of ["data", "body", "details", "reason", "rawResponse"]) {
    const response = new Response("<html>", { status: 502, headers: { "Retry-After": "1" } });
    const thrown = Object.defineProperty(error({ response }), name, { get: () => response.json() });
    const [item] = await itemsOf((circuit) => circuit.call(() => Promise.reject(thrown)));
    assert.equal(item?.facts?.[0]?.retry_after_ms, 1000);
    assert.equal(await response.text(), "<html>");
  }
});

test("the search runs the getter of a fact once, unless a value is stored", (t) => {
  const get = t.mock.fn(() => 404);
  const lazy = (fields: object): Error => Object.defineProperty(error(fields), "httpStatus", { get });
  assert.deepEqual(factsOf(lazy({ httpCode: 409 })), { status: 409 });
  assert.deepEqual(factsOf(lazy({})), { status: 404 });
  assert.equal(get.mock.callCount(), 1);
});

test("the promise of a getter is handled", async () => {
  const names = "status statusCode code sqlState headers cause retryAfter response errors type";
  const [item] = await itemsOf(async (circuit) => {
    for (const name of names.split(" ")) {
      const thrown = Object.defineProperty(error({}), name, { get: () => Promise.reject(new Error(name)) });
      await circuit.call(() => Promise.reject(thrown)).catch(() => undefined);
    }
  });
  // An unhandled rejection fails the test.
  await nextTurn();
  assert.equal(item?.summary.failures, 10);
});

test("the failures of an adaptive circuit have their durations", async () => {
  const [item] = await itemsOf(async (circuit) => {
    await circuit.call(String);
    circuit.gate.state.report = { load: true };
    (await circuit.acquire()).fail("boom", { errorClass: "timeout" });
    (await circuit.acquire()).fail("boom", { errorClass: 503 });
    for (const fields of [{ code: "ECONNREFUSED" }, { status: 504 }])
      (await circuit.acquire()).fail(error(fields));
  });
  assert.deepEqual(
    item?.facts?.map((each) => [each.class, each.timeout ?? each.status, typeof each.duration_ms].join()),
    ["timeout,true,number", "504,504,number"],
  );
});

test("only a rule of the user changes a class", () => {
  const thrown = error({ code: "NOT_FOUND", cause: error({ status: 503 }) });
  for (const implied of [true, false]) {
    const rules = new View({ classes: { NOT_FOUND: { implied } } }, 0).classes;
    assert.equal(describeError(thrown, { rules }).errorClass, implied ? "503" : "NOT_FOUND");
  }
});

test("simple errors share their findings only if no field and no message tells them apart", () => {
  class ReplyError extends Error {}
  const refused = (port: number): Error =>
    new TypeError("fetch failed", { cause: error({ code: "ECONNREFUSED" }, `${port}`) });
  assert.equal(findingsOf(new Error("order 1")), findingsOf(new Error("order 2")));
  assert.equal(findingsOf(refused(1)), findingsOf(refused(2)));
  const messages = [
    "boom",
    "",
    "Request Timed Out",
    "timeout exceeded when trying to connect",
    "fetch failed",
  ];
  messages.push("Request aborted", "WRONGTYPE key", "LOADING data", '{"code":"a"}', '{"code":"b"}');
  const fields = [{}, { code: "ECONNABORTED" }, { status: 404 }, { status: "404" }, { name: "Own" }];
  for (const message of messages) {
    for (const own of [...fields, ...fields.map((each) => ({ cause: error(each, message) }))]) {
      for (const Type of [Error, RangeError, ReplyError]) {
        const make = (): Error => Object.assign(new Type(message), own);
        // An object in a field makes the client search the error anew.
        assert.deepEqual(findingsOf(make()), findingsOf(Object.assign(make(), { unrelated: {} })));
      }
    }
  }
});

test("a getter of an error's class runs for each error", () => {
  const statuses = new WeakMap<object, number>();
  class Lazy extends Error {
    get status(): number | undefined {
      return statuses.get(this);
    }
  }
  for (const status of [404, 503]) {
    const thrown = new Lazy();
    statuses.set(thrown, status);
    assert.equal(describeError(thrown).errorClass, `${status}`);
  }
});

test("a stated time to retry does not reach the next failure of the same kind", () => {
  const busy = (): Error => error({ status: 429, code: "busy" });
  assert.equal(describeError(busy(), { retryAfter: 5 }).facts?.retry_after_ms, 5);
  assert.deepEqual(factsOf(busy()), { status: 429, codes: ["busy"] });
});
