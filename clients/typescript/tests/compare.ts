/** Compares the processor time of guarded calls with opossum. bench.ts gives it a node. */

import assert from "node:assert/strict";
import { setImmediate as nextTurn } from "node:timers/promises";

import Opossum from "opossum";

import { CircuitBreaker, Client } from "../src/index.js";

const [ROUNDS, CALLS] = [15, 20_000];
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
  const median = (times: number[]): string => `${times.sort((a, b) => a - b)[ROUNDS >> 1]?.toFixed(2)} µs`;
  console.log(`${label}: Brama ${median(own)}, opossum ${median(other)}`);
}

async function main(): Promise<void> {
  const client = new Client({ timeout: 40_000 });
  const cases = [
    { label: "success, with a timeout", timeout: 10_000, open: false },
    { label: "success, without a timeout", timeout: false as const, open: false },
    { label: "rejection, with a fallback", timeout: 10_000, open: true },
  ];
  for (const { label, timeout, open } of cases) {
    const ours = new CircuitBreaker(work, { client, name: label, timeout }).fallback(() => 0);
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
  await client.close();
}

void main();
