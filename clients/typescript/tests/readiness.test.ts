/** When a process should try its next call. The conformance suite has the cases with a stream. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { getEventListeners } from "node:events";
import { before, test, type TestContext } from "node:test";

import { readyIn } from "../src/admission/readiness.js";
import { type Circuit, Client, ConfigError, isolate, RejectedError } from "../src/index.js";
import { FakeTime } from "./fake-time.js";
import { Cluster, TEST_TIMEOUT, Program } from "./support.js";

const logger = { debug: String, info: String, warn: String };

let cluster: Cluster;
before(async () => {
  cluster = await Cluster.start();
});

function alone(t: TestContext): [FakeTime, Circuit] {
  const policy = { maxAttempts: 2, expiry: 60_000 };
  return [new FakeTime(t), new Client({ standalone: true, logger }).circuit("pay", { policy })];
}

test("a consumer that waits is never rejected, and finds the recovery", async (t) => {
  const [time, circuit] = alone(t);
  const calledAt: number[] = [];
  const work = (): boolean => {
    calledAt.push(time.now);
    if (time.now < 100_000) throw new Error("boom");
    return true;
  };
  do assert(await time.run(circuit.waitReady()));
  while (!(await circuit.call(work).catch((error: unknown) => assert(!(error instanceof RejectedError)))));
  assert.deepEqual(calledAt, [0, 0, 60_000, 120_000]);
  assert.equal(circuit.readyIn(), 0);
});

test("a rejection by an open breaker does not delay its probe", async (t) => {
  const [time, circuit] = alone(t);
  await circuit.open({ expiry: 100 });
  await assert.rejects(circuit.call(String), RejectedError);
  time.block(99.5);
  assert.equal(circuit.readyIn(), 1);
  time.block(0.5);
  assert.equal(circuit.readyIn(), 0);
});

test("the backoff beside a probe is the retry delay, up to 5 s, and ends with the probe", async (t) => {
  const [time, circuit] = alone(t);
  t.mock.method(Math, "random", () => 0);
  await circuit.open({ expiry: 0 });
  const probe = await circuit.acquire();
  for (const expected of [500, 1500, 4500, 5000]) {
    assert.equal(circuit.readyIn(), 0);
    await assert.rejects(circuit.call(String), RejectedError);
    assert.equal(circuit.readyIn(), expected);
    time.block(expected);
  }
  await assert.rejects(circuit.call(String), RejectedError);
  const began = time.now;
  setTimeout(() => probe.succeed(), 10);
  assert(await time.run(circuit.waitReady()));
  assert.equal(time.now - began, 10);
});

test("a wait ends at its timeout, at an abort, at a reset and at the close, and leaves nothing", async (t) => {
  const [time, circuit] = alone(t);
  const [caller, reason] = [new AbortController(), new Error("shutdown")];
  const { signal } = caller;
  const waitDuring = async (end: () => unknown, options: { signal?: AbortSignal }): Promise<unknown> => {
    await circuit.open({ expiry: "never" });
    assert.equal(circuit.readyIn(), 5000);
    const began = time.now;
    setTimeout(end, 7000);
    const wait = circuit.waitReady({ timeout: 12_000, ...options }).catch((error: unknown) => error);
    const result = await time.run(wait);
    assert.deepEqual([time.pending, getEventListeners(signal, "abort").length], [0, 0]);
    return [result, time.now - began];
  };
  assert.deepEqual(await waitDuring(String, { signal }), [false, 12_000]);
  assert.equal(await circuit.waitReady({ timeout: 0 }), false);
  assert.deepEqual(await waitDuring(() => circuit.reset(), { signal }), [true, 7000]);
  assert.deepEqual(await waitDuring(() => caller.abort(reason), { signal }), [reason, 7000]);
  assert.deepEqual(await waitDuring(() => circuit.client.close(), {}), [false, 7000]);
  assert.equal(await time.run(circuit.waitReady()), false);
  // The loop of a consumer must end with its signal, also if the circuit is healthy.
  await circuit.reset();
  await assert.rejects(circuit.waitReady({ signal }), reason);
  assert(await circuit.waitReady());
});

test("an invalid option of a wait is an error", async () => {
  const circuit = new Client({ standalone: true }).circuit("pay");
  for (const options of [{ timeout: -1 }, { timeout: NaN }, { timeout: "1s" }, { timout: 1 }, 1000]) {
    await assert.rejects(circuit.waitReady(options as object), ConfigError);
  }
});

test("a question starts no connection, and follows `isolate`", async (t) => {
  const client = new Client(cluster.options);
  t.after(() => client.close());
  const circuit = client.circuit(randomUUID());
  const restore = isolate();
  await circuit.open({ expiry: "never" });
  const wait = circuit.waitReady();
  assert.equal(circuit.readyIn(), 5000);
  restore();
  assert.deepEqual([await wait, circuit.readyIn(), await circuit.waitReady()], [false, 0, true]);
  assert.equal(client.runtime.cluster.gates.size, 0);
});

test("without a stream, an open circuit is ready for the call that reads the next view", async (t) => {
  const client = new Client({ ...cluster.options, stream: false, logger });
  t.after(() => client.close());
  const circuit = client.circuit(randomUUID());
  await circuit.open({ expiry: 600_000 });
  assert.equal(circuit.readyIn(), 0);
  const askedAt = performance.now();
  await assert.rejects(circuit.call(String), RejectedError);
  assert(readyIn(circuit.gate, askedAt) >= 5000 && circuit.readyIn() <= 5000);
  await cluster.request(`/v1/circuits/${circuit.name}/close`, {});
  assert(await circuit.waitReady({ timeout: TEST_TIMEOUT }));
  assert.equal(await circuit.call(() => "paid"), "paid");
});

test("a wait keeps the process alive, and only until it ends", async () => {
  const program = new Program(`
    const circuit = new brama.Client({ standalone: true }).circuit("pay");
    await circuit.open({ expiry: 200 });
    console.log(await circuit.waitReady({ timeout: 600_000 }));
    await circuit.open({ expiry: "never" });
    console.log(await circuit.waitReady({ timeout: 50 }));`);
  assert.deepEqual([await program.line(), await program.line(), await program.exit], ["true", "false", 0]);
});
