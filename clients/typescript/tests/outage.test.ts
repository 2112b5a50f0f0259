/** What a program and its log learn about an outage. */

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import type * as wire from "../src/base/wire.js";
import { type Circuit, CircuitBreaker, type CircuitEvent, Client, type RejectedError } from "../src/index.js";
import { Cluster, until } from "./support.js";

const STOP = {
  shedding: { share: 0, reason: "the dependency is down" },
  rejection: { down: true, retry_after_ms: 600_000, reason: "private" },
};

function logged(lines: string[]): Client {
  const note = (level: string) => (message: string) => lines.push(`${level}: ${message}`);
  return new Client({ standalone: true, logger: { debug: String, info: note("info"), warn: note("warn") } });
}

/** Gives the circuit a view that admits calls, as if it had a node. */
function show({ gate }: Circuit, view: Partial<wire.View>): void {
  gate.state.feed = { offlineAt: Infinity, awaitUntil: 0, need: () => 0 };
  gate.onView({ name: gate.name, admit: "all", ...view }, true);
}

function eventsOf<Result>(breaker: CircuitBreaker<[], Result>): string[] {
  const events: string[] = [];
  for (const event of ["open", "halfOpen", "close"] as const) breaker.on(event, () => events.push(event));
  return events;
}

const passes = (circuit: Circuit): Promise<boolean> => circuit.call(() => true).catch(() => false);

describe("an outage", { concurrency: true }, () => {
  test("a breaker, a status and a subscription tell the stop of an adaptive circuit", async (t) => {
    const { options } = await Cluster.start();
    const client = new Client({ ...options, logger: { debug: String, info: String, warn: String } });
    t.after(() => client.close());
    let isDown = true;
    const action = (): unknown => isDown && assert.fail("refused");
    const policy = { adaptive: true, maxAttempts: "off" } as const;
    const breaker = new CircuitBreaker(action, { client, name: "pay", policy });
    const [events, conditions]: [string[], unknown[]] = [eventsOf(breaker), []];
    await breaker.circuit.register();
    await client.subscribe(({ condition }) => conditions.push(condition), { events: ["condition_change"] });
    const askFirst = async (event: string): Promise<boolean> => {
      for (let call = 0; call < 20; call++) await (breaker.opened || breaker.fire().catch(String));
      return events.includes(event);
    };
    await until(() => askFirst("open"));
    assert.deepEqual([breaker.closed, breaker.circuit.state], [false, "closed"]);
    assert.equal((await breaker.circuit.status()).condition, "down");
    isDown = false;
    await until(() => askFirst("close"));
    await until(async () => (await askFirst("close")) && conditions.at(-1) === "healthy");
    assert(conditions.includes("down"));
  });

  test("asking first gives a call no better chance, and causes no event", async () => {
    const breaker = new CircuitBreaker(() => true, { client: logged([]), name: "pay" });
    const events = eventsOf(breaker);
    show(breaker.circuit, { ...STOP, shedding: { share: 0.25 } });
    let admitted = 0;
    for (let call = 0; call < 2000; call++) {
      const { opened, halfOpen, closed } = breaker;
      assert.deepEqual([halfOpen, breaker.opened, closed], [!opened, opened, false]);
      assert.equal(await breaker.fire().catch(() => false), halfOpen);
      if (halfOpen) admitted++;
    }
    assert(Math.abs(admitted - 500) < 150, `${admitted}`);
    show(breaker.circuit, { ...STOP, rejection: { down: false } });
    await nextTurn();
    assert.deepEqual([events, breaker.closed], [["open", "close"], true]);
  });

  test("a breaker is half-open after silence, until the next call", async () => {
    const breaker = new CircuitBreaker(() => true, { client: logged([]), name: "pay" });
    const events = eventsOf(breaker);
    show(breaker.circuit, { ...STOP, rejection: { down: true, retry_after_ms: 50 } });
    await until(() => events.length === 2);
    assert.equal(breaker.halfOpen, true);
    await assert.rejects(breaker.fire(), { rejectionCause: "shedding", retryAfter: 50 });
    await until(() => events.length >= 3);
    assert.deepEqual(events.slice(0, 3), ["open", "halfOpen", "open"]);
  });

  test("a standalone client has conditions and causes", async () => {
    const circuit = logged([]).circuit("pay");
    const events: CircuitEvent[] = [];
    await circuit.client.subscribe((event) => events.push(event), { events: ["condition_change"] });
    await circuit.open({ expiry: 1 });
    await until(() => circuit.state === "half_open");
    const probe = await circuit.acquire();
    await assert.rejects(circuit.acquire(), (error: RejectedError) => error.rejectionCause === "half_open");
    assert.equal((await circuit.status()).condition, "down");
    probe.succeed();
    await until(() => events.length >= 2);
    assert.deepEqual(
      events.map(({ condition }) => condition),
      ["down", "healthy"],
    );
  });

  test("the log has one pair of lines for a stop and its ramp, and then waits", async () => {
    const lines: string[] = [];
    const circuit = logged(lines).circuit("pay");
    show(circuit, { ...STOP, shedding: { ...STOP.shedding, share: 0.5 } });
    for (let call = 0; call < 100; call++) await passes(circuit);
    assert.deepEqual(lines, ["warn: the circuit pay rejects calls (shedding): the dependency is down"]);
    show(circuit, { ramp: { total_ms: 50 } });
    await until(() => lines.length === 2);
    assert.equal(lines[1], "info: the circuit pay admits calls again");
    for (const view of [STOP, {}, STOP]) {
      show(circuit, view);
      await passes(circuit);
    }
    await until(() => lines.length >= 3);
    assert.deepEqual(lines.slice(2), [lines[0]]);
  });

  test("many circuits do not flood the log, and each named one gets its end", async () => {
    const lines: string[] = [];
    const client = logged(lines);
    const circuits = Array.from({ length: 100 }, (_, index) => client.circuit(`${index}`));
    for (const circuit of circuits) void circuit.open().then(() => passes(circuit));
    await nextTurn();
    for (const circuit of circuits) void circuit.reset();
    await until(() => lines.length >= 42);
    assert.deepEqual(lines.slice(19, 23), [
      "warn: the circuit 19 rejects calls (open): its calls have failed, or somebody has opened it",
      "warn: 80 more circuits reject calls",
      "info: 80 more circuits admit calls again",
      "info: the circuit 0 admits calls again",
    ]);
    assert.equal(lines.length, 42);
  });
});
