/** A probe finishes beside parallel calls that cancel each other, and few of them pass. */

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { type Circuit, Client, RejectedError } from "../src/index.js";
import { until } from "./support.js";

const TIMEOUT = 1000;

type Work = (signal: AbortSignal) => Promise<unknown>;

/** The first error aborts the other calls. Says whether all succeeded. */
async function fanOut(circuit: Circuit, length: number, work: Work): Promise<boolean> {
  const group = new AbortController();
  const call = (): Promise<unknown> =>
    circuit.callWithSignal(work, { timeout: TIMEOUT, signal: group.signal }).catch(() => group.abort());
  await Promise.all(Array.from({ length }, call));
  return !group.signal.aborted;
}

function taking(time: number): Work {
  return (signal) => sleep(time, undefined, { signal });
}

/** A half-open circuit whose probe was cancelled after the rejection of a sibling. */
async function cancelled(): Promise<Circuit> {
  const circuit = new Client({
    standalone: true,
    logger: { debug: String, info: String, warn: String },
  }).circuit("pay");
  await circuit.open({ expiry: 0 });
  await fanOut(circuit, 2, taking(10));
  return circuit;
}

// After a stall of the machine, a call is no sibling. So each test may begin again.
describe("siblings", { concurrency: true }, () => {
  for (const count of [4, 30]) {
    for (const part of [0.35, 0.6]) {
      test(`${count} calls that need ${part} of their timeout close the circuit`, () =>
        until(async () => fanOut(await cancelled(), count, taking(part * TIMEOUT))));
    }
  }

  test("an overdue sibling can make inner calls", () =>
    until(async () => {
      const circuit = await cancelled();
      return fanOut(circuit, 4, (signal) => circuit.callWithSignal(taking(600), { signal }));
    }));

  test("another pause keeps the rule, and a closing ends it", () =>
    until(async () => {
      const circuit = await cancelled();
      await circuit.open({ expiry: 0 });
      const hasKept = await fanOut(circuit, 4, taking(10));
      await circuit.open({ expiry: 0 });
      return hasKept && !(await fanOut(circuit, 4, taking(10)));
    }));

  test("beside a hanging probe, eight siblings pass, and no later call", () =>
    until(async () => {
      const circuit = await cancelled();
      const probe = await circuit.acquire();
      const burst = async (): Promise<number> => {
        const calls = Array.from({ length: 30 }, () => circuit.call(String, { timeout: 200 }));
        const ends = await Promise.all(calls.map((call) => call.catch((error: unknown) => error)));
        return ends.filter((end) => !(end instanceof RejectedError)).length;
      };
      const [siblings, later] = [await burst(), await burst()];
      probe.ignore();
      assert(siblings <= 8 && later === 0, `${siblings} and ${later} have passed`);
      return siblings === 8;
    }));

  test("a hanging probe of a large fan-out fails, and is not cancelled", () =>
    until(async () => {
      const circuit = await cancelled();
      await fanOut(circuit, 30, taking(60_000));
      return circuit.state === "open";
    }));
});
