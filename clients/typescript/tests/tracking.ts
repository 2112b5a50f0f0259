/** Measures what the tracking of inner calls costs. bench.ts gives it a node. */

import { setImmediate as nextTurn } from "node:timers/promises";

import { Client } from "../src/index.js";

const [ROUNDS, CALLS] = [15, 10_000];
const work = (): Promise<number> => Promise.resolve(1);
const times = new Map<string, number[]>();

async function measure(label: string, call: () => Promise<unknown>): Promise<void> {
  await nextTurn();
  const began = process.cpuUsage();
  for (let number = 0; number < CALLS; number++) await call();
  const { user, system } = process.cpuUsage(began);
  times.set(label, [...(times.get(label) ?? []), (user + system) / CALLS]);
}

async function main(): Promise<void> {
  const client = new Client({ timeout: 40_000 });
  const builtIn = client.circuit("built-in");
  const adaptive = client.circuit("adaptive", { policy: { adaptive: true } });
  await Promise.all([builtIn.register(), adaptive.register()]);
  for (let round = 0; round < ROUNDS; round++) {
    await measure("call with the built-in policy", () => builtIn.call(work));
    await measure("adaptive call", () => adaptive.call(work));
    await measure("call with the built-in policy, and a turn", () => builtIn.call(work).then(nextTurn));
    await measure("adaptive call, and a turn", () => adaptive.call(work).then(nextTurn));
    await measure("other await, alone", work);
    let end = (): void => undefined;
    const running = adaptive.call(() => new Promise<void>((resolve) => (end = resolve)));
    await measure("other await, beside an adaptive call", work);
    end();
    await running;
  }
  for (const [label, values] of times)
    console.log(`${label}: ${String(values.sort((a, b) => a - b)[ROUNDS >> 1]?.toFixed(2))} µs`);
  await client.close();
}

void main();
