/** What a half-open circuit learns from cancelled probes, and when it tells calls to return. */

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { Probes } from "../src/admission/probes.js";
import { Ticket } from "../src/admission/ticket.js";
import { type Circuit, CircuitBreaker, Client, RejectedError } from "../src/index.js";

let time = 0;

async function halfOpen(t: TestContext): Promise<Circuit> {
  t.mock.method(performance, "now", () => time);
  const logger = { debug: String, info: String, warn: String };
  const circuit = new Client({ standalone: true, logger }).circuit("pay");
  await circuit.open({ expiry: 0 });
  return circuit;
}

/** Cancels a probe, `delay` after its sibling has got an answer. */
async function round(
  circuit: Circuit,
  delay: number,
  sibling = (): Promise<unknown> => assert.rejects(circuit.call(String)),
): Promise<void> {
  const probe = await circuit.acquire();
  await sibling();
  time += delay;
  probe.cancel();
}

/** Whether the sibling of a further probe waits. That probe is ignored. */
async function waits(circuit: Circuit): Promise<boolean> {
  const [probe, caller] = [await circuit.acquire(), new AbortController()];
  const sibling = circuit.acquire({ signal: caller.signal }).catch((error: unknown) => error);
  caller.abort();
  const end = await sibling;
  probe.ignore();
  return !(end instanceof RejectedError);
}

test("a rejection is the cause only of a cancellation within 250 ms", async (t) => {
  const circuit = await halfOpen(t);
  await round(circuit, 251);
  assert(!(await waits(circuit)));
  await round(circuit, 250);
  assert(await waits(circuit));
});

test("a probe is cancelled when its signal aborts, unless that is a timeout", async (t) => {
  for (const name of ["AbortError", "TimeoutError"]) {
    const [circuit, group] = [await halfOpen(t), new AbortController()];
    const work = (): Promise<void> => nextTurn().then(() => group.signal.throwIfAborted());
    const probe = circuit.call(work, { signal: group.signal });
    await assert.rejects(circuit.call(String));
    group.abort(new DOMException("", name));
    time += 1000;
    await assert.rejects(probe);
    await circuit.open({ expiry: 0 });
    assert.equal(await waits(circuit), name === "AbortError");
  }
});

test("a rejection causes a cancellation only if its fallback fails", async (t) => {
  const circuit = await halfOpen(t);
  const breaker = new CircuitBreaker(String, { client: circuit.client, name: circuit.name });
  await round(circuit, 0, () => breaker.fallback(() => "cached").fire());
  assert(!(await waits(circuit)));
  await round(circuit, 0, () => assert.rejects(breaker.fallback(() => assert.fail()).fire()));
  assert(await waits(circuit));
});

test("groups that cancel late close the circuit in their fourth round, across openings", async (t) => {
  for (const length of [3, 50]) {
    const circuit = await halfOpen(t);
    for (let count = 0; count < 3; count++) {
      await round(circuit, 700);
      await circuit.open({ expiry: 0 });
    }
    await Promise.all(Array.from({ length }, () => circuit.call(() => nextTurn())));
    assert.equal(circuit.state, "closed");
  }
});

test("late rounds make siblings wait for one probe, and a failed probe resets them", async (t) => {
  const circuit = await halfOpen(t);
  for (let count = 0; count < 3; count++) await round(circuit, 700);
  assert.deepEqual([await waits(circuit), await waits(circuit)], [true, false]);
  for (let count = 0; count < 2; count++) await round(circuit, 700);
  (await circuit.acquire()).fail("boom");
  await circuit.open({ expiry: 0 });
  await round(circuit, 700);
  assert(!(await waits(circuit)));
});

test("the cancellation of a probe that has waited as a sibling proves nothing", async (t) => {
  const circuit = await halfOpen(t);
  for (let count = 0; count < 3; count++) await round(circuit, 700);
  const [trial, sibling] = [await circuit.acquire(), circuit.acquire()];
  time += 700;
  trial.cancel();
  const probe = await sibling;
  await assert.rejects(circuit.call(String));
  probe.cancel();
  assert(!(await waits(circuit)));
});

test("parallel probes are one round, and a success keeps siblings waiting in its generation", () => {
  let probes = new Probes();
  const begin = (): Ticket => {
    const ticket = new Ticket(0, "", 0);
    probes.begin(ticket, false);
    return ticket;
  };
  for (let count = 0; count < 3; count++) {
    const tickets = [begin(), begin(), begin()];
    assert(!probes.detains(0));
    probes.onRejected(new RejectedError("pay"), 0, 0);
    for (const ticket of tickets) probes.onCancelled(ticket, 700);
    probes = probes.nextGeneration();
  }
  probes.onEnd(begin(), "success");
  begin();
  assert(probes.detains(0));
  probes = probes.nextGeneration();
  begin();
  assert(!probes.detains(0));
});

test("the retry delay grows beside a probe, and begins again after an opening or silence", async (t) => {
  const circuit = await halfOpen(t);
  t.mock.method(Math, "random", () => 0);
  const retryDelay = async (): Promise<number> => {
    const error = await circuit.call(String).catch((thrown: unknown) => thrown);
    assert(error instanceof RejectedError && error.retryAfter !== undefined);
    time += error.retryAfter;
    return error.retryAfter;
  };
  await circuit.acquire();
  for (const expected of [500, 1500, 4500, 13_500, 20_000]) assert.equal(await retryDelay(), expected);
  await circuit.open({ expiry: 30 });
  assert.equal(await retryDelay(), 30);
  const probe = await circuit.acquire();
  assert.equal(await retryDelay(), 500);
  time += 1001;
  assert.equal(await retryDelay(), 500);
  probe.succeed();
  await circuit.call(String);
});
