/** Guarded calls of a standalone client. */

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { once } from "node:events";
import { createServer } from "node:http";
import { describe, test } from "node:test";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";

import {
  CircuitBreaker,
  type CircuitOptions,
  Client,
  type ClientOptions,
  guardFetch,
  isolate,
  type Logger,
  RejectedError,
  TimeoutError,
} from "../src/index.js";
import { HOST, listen, reservePort, totals, until } from "./support.js";

const boom = new Error("boom");
const name = "pay";
/** With the class `timeout`, a stall of the machine would make the client ignore a failure. */
const classify = (): string => "late";

const silent: Logger = { debug: String, info: String, warn: String };

function standalone(warnings: string[] = []): Client {
  const logger: Logger = { ...silent, warn: (message) => warnings.push(message) };
  return new Client({ standalone: true, logger });
}

function work(outcome: unknown): Promise<unknown> {
  return outcome instanceof Error ? Promise.reject(outcome) : Promise.resolve(outcome);
}

describe("a breaker", () => {
  test("passes arguments, results and errors, and then rejects", async () => {
    const breaker = new CircuitBreaker(work, { client: standalone(), name, policy: { maxAttempts: 2 } });
    assert.equal(await breaker.fire(7), 7);
    await assert.rejects(breaker.fire(boom), boom);
    assert(breaker.closed);
    await assert.rejects(breaker.fire(boom), boom);
    const error = await breaker.fire(7).catch((thrown: unknown) => thrown);
    assert(error instanceof RejectedError && breaker.opened);
    assert.deepEqual([error.code, error.circuit, error.reason], ["EOPENBREAKER", name, "Error"]);
    assert(error.retryAfter !== undefined && error.retryAfter <= 60_000);
    assert.deepEqual(await totals(breaker.circuit), [1, 2, 0, 1]);
  });

  test("takes functions that are not async, and a context", async () => {
    function divide(this: { by: bigint }, number: bigint): bigint {
      return number / this.by;
    }
    const breaker = new CircuitBreaker(divide, { client: standalone(), name });
    assert.equal(await breaker.call({ by: 2n }, 6n), 3n);
    await assert.rejects(breaker.call({ by: 0n }, 6n), RangeError);
    assert.deepEqual(await totals(breaker.circuit), [1, 1, 0, 0]);
  });

  test("answers failures and rejections with its fallback", async () => {
    const client = standalone();
    const breaker = new CircuitBreaker(work, { client, name, policy: { maxAttempts: 1 } });
    breaker.fallback((argument, error) => [argument, error instanceof RejectedError]);
    assert.deepEqual(await breaker.fire(boom), [boom, false]);
    assert.deepEqual(await breaker.fire(1), [1, true]);
    breaker.fallback(new CircuitBreaker(work, { client, name: "spare" }));
    assert.equal(await breaker.fire(2), 2);
    await assert.rejects(breaker.fire(boom), boom);
  });

  test("counts filtered errors as successes, and ignores cancellations", async () => {
    const [filtered, ignored] = [new RangeError("filtered"), new SyntaxError("ignored")];
    const breaker = new CircuitBreaker(work, {
      client: standalone(),
      name,
      errorFilter: (error, argument) => error === filtered && argument === filtered,
      ignore: (error) => error === ignored,
    }).fallback(() => "fallback");
    await assert.rejects(breaker.fire(filtered), filtered);
    await assert.rejects(breaker.fire(AbortSignal.abort().reason), { name: "AbortError" });
    assert.equal(await breaker.fire(ignored), "fallback");
    assert.equal(await breaker.fire(new RejectedError("inner")), "fallback");
    assert.deepEqual(await totals(breaker.circuit), [1, 0, 3, 0]);
  });

  test("aborts only the call that times out, which counts once", async () => {
    const signals: AbortSignal[] = [];
    const action = async (signal: AbortSignal, hangs: boolean): Promise<void> => {
      signals.push(signal);
      if (hangs) await sleep(1e6, undefined, { signal });
    };
    const policy = { classes: { late: 1 } };
    const breaker = CircuitBreaker.withSignal(action, {
      client: standalone(),
      name,
      timeout: 5,
      policy,
      classify,
    });
    await Promise.all([breaker.fire(false), assert.rejects(breaker.fire(true), { code: "ETIMEDOUT" })]);
    await nextTurn();
    assert(signals[0]?.aborted === false && signals[1]?.reason instanceof TimeoutError);
    assert.deepEqual(await totals(breaker.circuit), [1, 1, 0, 0]);
    assert(breaker.opened);
  });

  test("times each call out in the context of its caller", async () => {
    const storage = new AsyncLocalStorage<number>();
    const options = { client: standalone(), name, timeout: 5, policy: { maxAttempts: 100 } };
    const breaker = new CircuitBreaker(work, options).fallback(() => storage.getStore());
    const fire = (id: number): Promise<unknown> => {
      return storage.run(id, () => breaker.fire(id % 3 === 0 ? "done" : new Promise(String)));
    };
    const first = [0, 1, 2, 3].map(fire);
    await sleep(2);
    const results = await Promise.all([...first, ...[4, 6, 7].map(fire)]);
    assert.deepEqual(
      [...results, await fire(9), await fire(10)],
      ["done", 1, 2, "done", 4, "done", 7, "done", 10],
    );
  });

  test("emits the states in order, also without calls", async () => {
    const client = standalone();
    const breaker = new CircuitBreaker(work, { client, name, resetTimeout: 5, policy: { maxAttempts: 1 } });
    const [events, types]: [string[], string[]] = [[], []];
    for (const event of ["open", "halfOpen", "close"] as const) breaker.on(event, () => events.push(event));
    await client.subscribe((event) => types.push(event.type), { events: ["circuit_closed"] });
    await assert.rejects(breaker.fire(boom));
    await until(() => events.includes("halfOpen"));
    const probe = breaker.fire(nextTurn());
    await assert.rejects(breaker.fire(1), { state: "half_open" });
    await probe;
    await nextTurn();
    assert.deepEqual([events, types], [["open", "halfOpen", "close"], ["circuit_closed"]]);
    breaker.shutdown();
    assert.equal(breaker.circuit.declaration.observers.size, 0);
  });

  test("emits the events of its calls", async () => {
    const options = { client: standalone(), name, timeout: 1, classify, policy: { maxAttempts: 1 } };
    const breaker = new CircuitBreaker(work, options).fallback(() => 0);
    const events: string[] = [];
    for (const event of ["fire", "success", "timeout", "failure", "reject", "fallback"] as const) {
      breaker.on(event, () => events.push(event));
    }
    for (const outcome of [1, new Promise(String), 1]) await breaker.fire(outcome);
    assert.equal(events.join(" "), "fire success fire timeout failure fallback fire reject fallback");
  });

  test("has the rate of opossum's options", async () => {
    const options = { errorThresholdPercentage: 75, volumeThreshold: 8, rollingCountTimeout: 3_600_000 };
    const breaker = new CircuitBreaker(work, { client: standalone(), name, ...options }).fallback(() => 0);
    for (const outcome of [boom, boom, boom, boom, boom, boom, 1]) await breaker.fire(outcome);
    assert(breaker.closed);
    await breaker.fire(1);
    assert(breaker.opened);
  });

  // The runner fails a test that has an unhandled rejection.
  test("survives listeners, filters and errors that misbehave", async () => {
    const warnings: string[] = [];
    const errorFilter = (() => Promise.reject(boom)) as unknown as () => boolean;
    const options = { client: standalone(warnings), name, errorFilter, policy: { maxAttempts: 4 } };
    const breaker = new CircuitBreaker((thrown: unknown) => Promise.reject(thrown), options);
    breaker.on("failure", () => assert.fail("a listener"));
    breaker.on("open", errorFilter);
    const { proxy, revoke } = Proxy.revocable({}, {});
    revoke();
    for (const thrown of [undefined, Object.create(null), Symbol(), proxy] as unknown[]) {
      assert(await breaker.fire(thrown).then(String, (error: unknown) => error === thrown));
    }
    await nextTurn();
    assert(breaker.opened);
    assert.match(warnings.join("\n"), /filter failed[^]*listener of a breaker failed/);
  });
});

describe("a circuit", () => {
  test("guards single calls, and counts only the first end of one", async () => {
    const circuit = standalone().circuit(name, { policy: { classes: { 404: "ignored" } } });
    assert.equal(await circuit.call(() => 1), 1);
    await assert.rejects(circuit.call(() => work(Object.assign(new Error("gone"), { status: 404 }))));
    const call = await circuit.acquire();
    call.fail("over the quota");
    call.succeed();
    assert.deepEqual(await totals(circuit), [1, 1, 1, 0]);
    await circuit.open({ reason: "maintenance", expiry: "never" });
    await assert.rejects(circuit.acquire(), { reason: "maintenance", retryAfter: undefined });
    await circuit.reset();
    assert.equal((await circuit.status()).failureCount, 0);
  });

  test("judges a generator when its iteration ends", async () => {
    const circuit = standalone().circuit(name);
    async function* rows(last: unknown): AsyncGenerator {
      yield 1;
      yield await work(last);
    }
    const [good, bad] = [await circuit.call(() => rows(2)), await circuit.call(() => rows(boom))];
    assert.deepEqual(await totals(circuit), [0, 0, 0, 0]);
    const all: unknown[] = [];
    for await (const row of good) all.push(row);
    await bad.next();
    await assert.rejects(bad.next(), boom);
    assert.deepEqual(
      [all, await totals(circuit)],
      [
        [1, 2],
        [1, 1, 0, 0],
      ],
    );
  });

  test("admits calls inside its probe, but no others", async () => {
    const client = standalone();
    const [circuit, other] = [client.circuit(name), client.circuit("other")];
    for (const each of [circuit, other]) await each.open({ expiry: 0 });
    let finish = (): void => undefined;
    const finished = new Promise<void>((resolve) => (finish = resolve));
    const probe = circuit.call(async () => {
      await finished;
      return other.call(() => circuit.call(() => "inside"));
    });
    await assert.rejects(circuit.call(String), RejectedError);
    finish();
    assert.deepEqual([await probe, circuit.state], ["inside", "closed"]);
  });

  test("lets the program choose the reason and the class", async () => {
    async function reasonAfter(forClient: ClientOptions, forCircuit: CircuitOptions): Promise<unknown> {
      const client = new Client({ standalone: true, logger: silent, ...forClient });
      const policy = { maxAttempts: "off", classes: { 7: 1 } } as const;
      const circuit = client.circuit(name, { policy, classify: () => 7, ...forCircuit });
      await assert.rejects(circuit.call(() => work(new RangeError("private"))));
      return circuit.call(String).catch((error: unknown) => (error as RejectedError).reason);
    }
    assert.equal(await reasonAfter({}, {}), "RangeError");
    assert.equal(await reasonAfter({ reasons: "text" }, {}), "RangeError: private");
    assert.equal(await reasonAfter({ reason: () => "pwd=a\nb", classify: () => 8 }, {}), "pwd=***");
    assert.equal(await reasonAfter({ reason: () => "client" }, { reason: () => "circuit" }), "circuit");
    assert.equal(await reasonAfter({}, { reason: () => assert.fail() }), "RangeError");
  });

  test("tells a hook of each call, and survives it", async () => {
    const [warnings, seen]: [string[], string[]] = [[], []];
    const client = new Client({
      standalone: true,
      logger: { ...silent, warn: (message) => warnings.push(message) },
      onCall: (circuit, outcome) => Promise.reject(new Error(`${seen.push(`${circuit.name} ${outcome}`)}`)),
    });
    const circuit = client.circuit(name, { policy: { maxAttempts: 1 } });
    for (const outcome of [1, new RejectedError("other"), boom, 1])
      await circuit.call(() => work(outcome)).catch(String);
    assert.deepEqual(seen, ["pay success", "pay ignored", "pay failure", "pay rejected"]);
    assert.match(warnings.join("\n"), /^onCall failed: 1\nthe circuit pay rejects calls \(open\): .*$/);
  });

  test("warns once of each option that needs a cluster", async () => {
    const warnings: string[] = [];
    const client = standalone(warnings);
    const policy = { maxAttempts: 2, window: 1000, slowCallDuration: 5, adaptive: true };
    for (const scope of ["a", "b"]) await client.circuit(name, { scope, policy }).call(String);
    assert.deepEqual(
      warnings.map((text) => /option (\w+)/.exec(text)?.[1]),
      ["slowCallDuration", "adaptive"],
    );
  });

  test("is closed and alone while it is isolated", async () => {
    const circuit = standalone().circuit(name);
    await circuit.open();
    const restore = isolate();
    try {
      assert.equal(circuit.state, "closed");
      assert.equal(await new CircuitBreaker(work, { name }).fire(1), 1);
    } finally {
      restore();
    }
    assert.equal(circuit.state, "open");
  });
});

describe("fetch", () => {
  const server = createServer(({ url = "" }, response) => {
    if (url !== "/hang") response.writeHead(Number(url.slice(1)), { Connection: "close" }).end("body");
  });
  const origin = listen(server).then((address) => `http://${address}`);

  test("returns all responses, and counts 429 and 5xx as failures", async () => {
    const client = standalone();
    const policy = { maxAttempts: 2 };
    const guarded = guardFetch((url) => client.circuit(url.hostname, { policy }));
    for (const status of [200, 404, 429, 503]) {
      const response = await guarded(new Request(`${await origin}/${status}`));
      assert.deepEqual([response.status, await response.text()], [status, "body"]);
    }
    await assert.rejects(guarded(`${await origin}/200`), { reason: "HTTP status 503" });
    assert.deepEqual(await totals(client.circuit(HOST)), [2, 2, 0, 1]);
  });

  test("ignores aborts, and counts timeouts and refused connections", async () => {
    const circuit = standalone().circuit(name, { classify });
    const guarded = guardFetch(circuit);
    const url = `${await origin}/hang`;
    const controller = new AbortController();
    const aborted = assert.rejects(guarded(url, { signal: controller.signal }), boom);
    await once(server, "request");
    controller.abort(boom);
    await aborted;
    await assert.rejects(guarded(url, { signal: controller.signal }), boom);
    await assert.rejects(guarded("no url"), TypeError);
    await assert.rejects(guarded(url, { signal: AbortSignal.timeout(5) }), { name: "TimeoutError" });
    await assert.rejects(guarded(`http://${HOST}:${await reservePort()}`), TypeError);
    assert.deepEqual(await totals(circuit), [0, 2, 1, 0]);
  });
});
