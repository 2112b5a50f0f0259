/** Stalls of the process, and fake timers. */

import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { promisify } from "node:util";

import { ShadowBreaker } from "../src/admission/shadow-breaker.js";
import { OfflineRules } from "../src/admission/view.js";
import { CircuitBreaker, Client } from "../src/index.js";
import { FakeTime } from "./fake-time.js";
import { block, listen, TEST_TIMEOUT, temporaryFolder } from "./support.js";

test("timeouts are ignored if other code has blocked the event loop", async () => {
  const client = new Client({ standalone: true });
  const breaker = new CircuitBreaker(() => new Promise(String), { client, name: "pay", timeout: 50 });
  const calls = Array.from({ length: 8 }, () => assert.rejects(breaker.fire(), { code: "ETIMEDOUT" }));
  block(500);
  await Promise.all(calls);
  const { state, ignored } = await breaker.circuit.status();
  assert.deepEqual([state, ignored], ["closed", 8]);
});

test("a timeout counts unless a stall has taken over half of the call, also under its rule", async (t) => {
  const time = new FakeTime(t);
  for (const policy of [{ maxAttempts: 1 }, { classes: { TimeoutError: 1 } }]) {
    for (const [blocked, state] of [
      [1100, "open"],
      [1101, "closed"],
    ] as const) {
      const circuit = new Client({ standalone: true }).circuit("pay", { timeout: 2000, policy });
      const call = assert.rejects(circuit.call(() => new Promise(String)));
      // The first 100 ms are the planned gap between two ticks.
      time.block(blocked);
      await time.run(call);
      assert.equal(circuit.state, state);
    }
  }
});

test("the time for which an action itself blocks is no stall", async (t) => {
  const time = new FakeTime(t);
  const hang = (): unknown => {
    time.block(500);
    return execFileSync("sleep", ["60"], { timeout: 1 });
  };
  for (const action of [hang, () => nextTurn().then(hang)]) {
    const circuit = new Client({ standalone: true }).circuit("pay", { policy: { classes: { timeout: 1 } } });
    await assert.rejects(circuit.call(action));
    assert.equal(circuit.state, "open");
  }
});

test("after an inherited opening, probes follow a breaker of the process", () => {
  // The circuit opens at 0 s, and the offline breaker is ready for a probe at 55 s.
  const probes = (rules: OfflineRules, gap: number, held: boolean): number[] => {
    const shadow = new ShadowBreaker();
    const made: number[] = [];
    if (held) shadow.open(rules, 0);
    for (let now = 0, retryAt = 55_000; now < 200_000; now += gap) {
      if (now < retryAt) {
        shadow.onRejection(rules, now);
        continue;
      }
      shadow.onFailure(rules, now);
      made.push(now / 1000);
      retryAt = shadow.retryAt(rules, now);
    }
    return made;
  };
  const count = new OfflineRules({ failures: 5, open_ms: 60_000 });
  assert.deepEqual(probes(count, 1000, true), [55, 60, 120, 180]);
  assert.deepEqual(probes(count, 1000, false), [55, 60, 65, 70, 75, 124, 184]);
  assert.deepEqual(probes(new OfflineRules({ failures: 5 }), 1000, false), [55]);
  const rate = new OfflineRules({ rate: 0.5, min_calls: 5, open_ms: 60_000 });
  assert.equal(probes(rate, 10_000, false).length, 14);
});

test("Jest can switch between real and fake timers, also in jsdom", async () => {
  const folder = temporaryFolder();
  const tests = `
    const { CircuitBreaker, Client } = require(${JSON.stringify(join(__dirname, "../src/index.js"))});
    const client = new Client({ standalone: true });
    const hang = () => new Promise(() => {});
    const breaker = new CircuitBreaker((work) => work(), { client, name: "a", timeout: 50, policy: { maxAttempts: 99 } });
    afterEach(() => jest.useRealTimers());
    test.each(["fake", "real", "fake", "fake", "real"])("%s timers", async (kind) => {
      if (kind === "fake") jest.useFakeTimers();
      expect(await breaker.fire(() => 1)).toBe(1);
      const hanging = breaker.fire(hang);
      if (kind === "fake") jest.advanceTimersByTime(50);
      await expect(hanging).rejects.toMatchObject({ code: "ETIMEDOUT" });
    });
    test("fake time opens a circuit, and lets it expire", async () => {
      jest.useFakeTimers();
      const slow = new CircuitBreaker(hang, { client, name: "b", timeout: 1e6, policy: { maxAttempts: 1 } });
      const events = [];
      for (const event of ["open", "halfOpen"]) slow.on(event, () => events.push(event));
      slow.fallback(() => 0).fire();
      await jest.advanceTimersByTimeAsync(1e6);
      expect(events).toEqual(["open"]);
      await jest.advanceTimersByTimeAsync(60001);
      expect(events).toEqual(["open", "halfOpen"]);
    });
    test("a client without a node does not wait for fake time", async () => {
      jest.useFakeTimers();
      const logger = { debug() {}, info() {}, warn() {} };
      const lost = new Client({ endpoints: process.env.SILENT, logger });
      expect(await lost.circuit("c").call(() => 1)).toBe(1);
      await lost.close(0);
    });`;
  for (const environment of ["node", "jsdom"]) {
    writeFileSync(
      join(folder, `${environment}.test.js`),
      `/** @jest-environment ${environment} */\n${tests}`,
    );
  }
  const config = {
    rootDir: folder,
    cacheDirectory: join(folder, "cache"),
    transform: {},
    testTimeout: TEST_TIMEOUT,
  };
  const jest = [
    require.resolve("jest/bin/jest"),
    "--runInBand",
    "--no-watchman",
    "--config",
    JSON.stringify(config),
  ];
  const env = { ...process.env, SILENT: await listen(createServer()) };
  const { stderr } = await promisify(execFile)(process.execPath, jest, { env, timeout: 300_000 });
  assert.match(stderr, /Tests: +14 passed/);
});
