/** Compares the processor time of guarded calls with opossum. bench.ts gives it a node. */

import assert from "node:assert/strict";
import { setImmediate as nextTurn } from "node:timers/promises";

import Opossum from "opossum";

import { CircuitBreaker, Client } from "../src/index.js";

const [ROUNDS, CALLS] = [11, 3000];
const work = (number: number): Promise<number> => Promise.resolve(number);

async function microseconds(call: () => Promise<unknown>): Promise<number> {
  const began = process.cpuUsage();
  for (let number = 0; number < CALLS; number++) {
    await call();
    if (number % 1000 === 0) await nextTurn();
  }
  const { user, system } = process.cpuUsage(began);
  return (user + system) / CALLS;
}

async function compare(
  label: string,
  ours: () => Promise<unknown>,
  theirs: () => Promise<unknown>,
): Promise<void> {
  const [own, other]: [number[], number[]] = [[], []];
  for (let round = 0; round < ROUNDS; round++) {
    own.push(await microseconds(ours));
    other.push(await microseconds(theirs));
  }
  const median = (values: number[]): string => String(values.sort((a, b) => a - b)[ROUNDS >> 1]?.toFixed(2));
  const ratio = median(own.map((time, round) => time / (other[round] ?? NaN)));
  console.log(`${label}: Brama ${median(own)} µs, opossum ${median(other)} µs, ratio ${ratio}`);
}

/** The texts differ, as those of real errors do. */
async function compareFailures(
  client: Client,
  label: string,
  make: (number: number) => unknown,
): Promise<void> {
  let next = 0;
  const fail = (): Promise<number> => Promise.reject(make(next++));
  const ours = new CircuitBreaker(fail, { client, name: label, policy: { maxAttempts: 1e9 } });
  // With percentiles, opossum sorts the times of all recent calls at each failure.
  const theirs = new Opossum(fail, { volumeThreshold: 1e9, rollingPercentilesEnabled: false });
  await compare(
    label,
    () => ours.fire().catch(() => 0),
    () => theirs.fire().catch(() => 0),
  );
  theirs.shutdown();
  assert.equal((await ours.circuit.status()).failures, ROUNDS * CALLS);
}

async function main(): Promise<void> {
  const client = new Client({ timeout: 40_000 });
  const cases = [
    { label: "success, with a timeout", timeout: 10_000, open: false },
    { label: "success, without a timeout", timeout: false as const, open: false },
    { label: "rejection, with a fallback", timeout: 10_000, open: true },
    { label: "success, adaptive", timeout: 10_000, open: false, policy: { adaptive: true } },
  ];
  for (const { label, timeout, open, policy } of cases) {
    const ours = new CircuitBreaker(work, { client, name: label, timeout, policy }).fallback(() => 0);
    const theirs = new Opossum(work, { timeout, resetTimeout: 1e9 }).fallback(() => 0);
    if (open) {
      theirs.open();
      await ours.circuit.open({ expiry: "never" });
    }
    await compare(
      label,
      () => ours.fire(1),
      () => theirs.fire(1),
    );
    theirs.shutdown();
    const { successes, rejected } = await ours.circuit.status();
    assert.equal(open ? rejected : successes, ROUNDS * CALLS);
  }
  const long = "GET https://me:pw@bank/pay?id=1 token=abc failed; ".repeat(200);
  const short = (number: number): Error => new Error(`order ${number}: connection refused`);
  // Errors that exist before the call leave only the time of the breakers.
  const made = Array.from({ length: 64 }, (_, number) => [short(number), new Error(`${number} ${long}`)]);
  await compareFailures(client, "failure, new error", short);
  await compareFailures(client, "failure, existing error", (number) => made[number % 64]?.[0]);
  await compareFailures(client, "failure, text of 10 KB", (number) => made[number % 64]?.[1]);
  await compareFailures(client, "failure of fetch", (number) => {
    const cause = Object.assign(new Error(`connect ECONNREFUSED 10.0.0.${number % 256}:443`), {
      code: "ECONNREFUSED",
    });
    return new TypeError("fetch failed", { cause });
  });
  await client.close();
}

void main();
