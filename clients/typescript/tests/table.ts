/** Measures one row of `bench/calls/run`, which explains the arguments and the output. */

import assert from "node:assert/strict";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";

import Opossum from "opossum";

import { CircuitBreaker, Client } from "../src/index.js";

const [BATCH, CALLS_IN_A_TURN, NEVER, HOUR] = [1000, 100, 1e9, 3_600_000];
const [kind, ...numbers] = process.argv.slice(2);
const [count = 1, seconds = 1, rounds = 1] = numbers.map(Number);
const isAdaptive = kind === "adaptive" || kind === "timeout";
const expected = isAdaptive ? "success" : kind;
// Both breakers have a timeout by default. Neither one's can stop the action.
const timeout = kind === "timeout" ? 10_000 : (false as const);

// The error exists already, because its stack trace costs more than both breakers.
const refused = new Error("connection to db-7.internal:5432 was refused");
const work = (): Promise<string> => Promise.resolve("success");
const fail = (): Promise<string> => Promise.reject(refused);
const outcomeOf = (error: unknown): string => (error === refused ? "failure" : "rejection");

interface Breaker {
  fire(): Promise<string>;
}

function processorSeconds(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1e6;
}

async function nanoseconds(breakers: Breaker[], client?: Client): Promise<number> {
  const began = processorSeconds();
  let made = 0;
  while (processorSeconds() - began < seconds) {
    for (const end = made + BATCH; made < end; made++) {
      assert.equal(await breakers[made % count]?.fire().catch(outcomeOf), expected);
      if (made % CALLS_IN_A_TURN === 0) await nextTurn();
    }
  }
  if (client) assert.ok(await client.flush());
  return ((processorSeconds() - began) / made) * 1e9;
}

async function main(): Promise<void> {
  const client = new Client({ timeout: 60_000 });
  const action = expected === "success" ? work : fail;
  const attempts = kind === "failure" ? NEVER : kind === "rejection" ? 1 : 5;
  const policy = isAdaptive ? { adaptive: true } : { maxAttempts: attempts, expiry: HOUR };
  const ours = Array.from(
    { length: count },
    (_, number) => new CircuitBreaker(action, { client, name: `c${number}`, policy, timeout }),
  );
  // With percentiles, opossum sorts the times of all recent calls at each failure.
  const options = { volumeThreshold: attempts, resetTimeout: HOUR, rollingPercentilesEnabled: false };
  const theirs = ours.map(() => new Opossum(action, { ...options, timeout }));
  for (const { circuit } of ours) await circuit.register();
  for (const breaker of [...ours, ...theirs]) await breaker.fire().catch(outcomeOf);
  await sleep(3000); // New circuits get their stream.
  for (let round = 0; round < rounds; round++)
    console.log(await nanoseconds(ours, client), await nanoseconds(theirs));
  for (const breaker of theirs) breaker.shutdown();
  await client.close();
}

void main();
