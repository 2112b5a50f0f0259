/** A probe finishes beside parallel calls that cancel each other, and few of them pass. */

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";

import { type Circuit, Client, RejectedError } from "../src/index.js";
import { FakeTime } from "./fake-time.js";

const TIMEOUT = 1000;

type Work = (signal: AbortSignal) => Promise<unknown>;

let time: FakeTime;

/** The first error aborts the other calls. Says whether all succeeded. */
async function fanOut(circuit: Circuit, length: number, work: Work): Promise<boolean> {
  const group = new AbortController();
  const call = (): Promise<unknown> =>
    circuit.callWithSignal(work, { timeout: TIMEOUT, signal: group.signal }).catch(() => group.abort());
  await time.run(Promise.all(Array.from({ length }, call)));
  return !group.signal.aborted;
}

function taking(duration: number): Work {
  return (signal) => time.sleep(duration, signal);
}

/** A half-open circuit whose probe was cancelled after the rejection of a sibling. */
async function cancelled(t: TestContext): Promise<Circuit> {
  time = new FakeTime(t);
  const circuit = new Client({
    standalone: true,
    logger: { debug: String, info: String, warn: String },
  }).circuit("pay");
  await circuit.open({ expiry: 0 });
  assert(!(await fanOut(circuit, 2, taking(10))));
  return circuit;
}

for (const count of [4, 30]) {
  for (const part of [0.35, 0.6]) {
    test(`${count} calls that need ${part} of their timeout close the circuit`, async (t) => {
      const circuit = await cancelled(t);
      assert(await fanOut(circuit, count, taking(part * TIMEOUT)));
      assert.equal(circuit.state, "closed");
    });
  }
}

test("an overdue sibling can make inner calls", async (t) => {
  const circuit = await cancelled(t);
  assert(await fanOut(circuit, 4, (signal) => circuit.callWithSignal(taking(600), { signal })));
});

test("another pause keeps the rule, and a closing ends it", async (t) => {
  const circuit = await cancelled(t);
  await circuit.open({ expiry: 0 });
  assert(await fanOut(circuit, 4, taking(10)));
  await circuit.open({ expiry: 0 });
  assert(!(await fanOut(circuit, 4, taking(10))));
});

test("beside a hanging probe, eight siblings pass, and no later call", async (t) => {
  const circuit = await cancelled(t);
  const probe = await circuit.acquire();
  const burst = async (): Promise<number> => {
    const calls = Array.from({ length: 30 }, () => circuit.call(String, { timeout: 200 }));
    const ends = await time.run(Promise.all(calls.map((call) => call.catch((error: unknown) => error))));
    return ends.filter((end) => !(end instanceof RejectedError)).length;
  };
  assert.deepEqual([await burst(), await burst()], [8, 0]);
  probe.ignore();
});

test("a hanging probe of a large fan-out fails, and is not cancelled", async (t) => {
  const circuit = await cancelled(t);
  assert(!(await fanOut(circuit, 30, taking(60_000))));
  assert.equal(circuit.state, "open");
});
