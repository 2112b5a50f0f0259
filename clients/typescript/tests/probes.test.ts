/** A half-open circuit recovers with parallel, nested and long calls. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { before, describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { type Circuit, CircuitBreaker, Client, type Policy, RejectedError } from "../src/index.js";
import { Cluster, until } from "./support.js";

let cluster: Cluster;
before(async () => {
  cluster = await Cluster.start();
});

async function halfOpen(t: TestContext, standalone: boolean, policy: Policy = {}): Promise<Circuit> {
  const client = new Client(standalone ? { standalone } : cluster.options);
  t.after(() => client.close());
  const circuit = client.circuit(randomUUID(), { policy });
  await circuit.open({ expiry: 1 });
  await until(() => circuit.state === "half_open");
  return circuit;
}

type Work = (signal: AbortSignal) => Promise<unknown>;

/** Runs three calls, of which the first error aborts the others. Says whether all succeeded. */
async function together(call: Work): Promise<boolean> {
  const controller = new AbortController();
  const each = (): Promise<unknown> =>
    call(controller.signal).catch((error: unknown) => controller.abort(error));
  await Promise.all([each(), each(), each()]);
  return !controller.signal.aborted;
}

for (const standalone of [true, false]) {
  describe(standalone ? "alone" : "with a cluster", { concurrency: true }, () => {
    // It takes longer than a call with a signal waits for a permit.
    const work: Work = (signal) => sleep(300, undefined, { signal });
    const guards: Record<string, (circuit: Circuit) => Work> = {
      "knows the signal": (circuit) => (signal) => circuit.callWithSignal(work, { signal }),
      "does not know the signal": (circuit) => (signal) => circuit.call(() => work(signal)),
      "is a breaker": ({ client, name }) => {
        const breaker = new CircuitBreaker(work, { client, name });
        return (signal) => breaker.fire(signal);
      },
    };
    for (const [title, guard] of Object.entries(guards)) {
      test(`calls that cancel each other recover if the guard ${title}`, async (t) => {
        const circuit = await halfOpen(t, standalone, standalone ? {} : { halfOpenSuccesses: 2 });
        const call = guard(circuit);
        await until(() => together(call));
        assert.equal((await circuit.status()).state, "closed");
      });
    }

    test("calls inside a probe without a function recover", async (t) => {
      const circuit = await halfOpen(t, standalone);
      await until(async () => {
        const outer = await circuit.acquire().catch(() => undefined);
        if (outer)
          await circuit.call(String).then(
            () => outer.succeed(),
            (error: unknown) => outer.fail(error),
          );
        return (await circuit.status()).state === "closed";
      });
      assert.equal((await circuit.status()).failures, 0);
    });
  });
}

test("only siblings wait for a probe, and only after a cancellation", async (t) => {
  let time = 0;
  t.mock.method(performance, "now", () => time);
  const circuit = new Client({ standalone: true }).circuit("pay");
  await circuit.open({ expiry: 0 });
  for (const end of ["ignore", "cancel"] as const) {
    const probe = await circuit.acquire();
    await assert.rejects(circuit.call(String), RejectedError);
    probe[end]();
  }
  const probe = await circuit.acquire();
  const sibling = circuit.call(() => "sibling");
  time += 100;
  await assert.rejects(circuit.call(String), RejectedError);
  probe.succeed();
  assert.equal(await sibling, "sibling");
});

test("parallel calls get all permits of the circuit", async (t) => {
  const circuit = await halfOpen(t, false, { halfOpenMaxProbes: 5, probeTimeout: 600_000 });
  await Promise.all(Array.from({ length: 5 }, () => circuit.acquire()));
  await assert.rejects(circuit.acquire(), RejectedError);
});

test("the late success of a local probe counts only in its own half-open period", async (t) => {
  let time = 0;
  t.mock.method(performance, "now", () => time);
  const circuit = new Client({ standalone: true }).circuit("pay");
  await circuit.open({ expiry: 0 });
  const earlier = await circuit.acquire();
  await circuit.open({ expiry: 0 });
  const late = await circuit.acquire();
  time += 35_000;
  await circuit.acquire();
  earlier.succeed();
  assert.equal(circuit.state, "half_open");
  late.succeed();
  assert.equal(circuit.state, "closed");
});
