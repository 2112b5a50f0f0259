/** What a client declares for its names, and how it forgets them. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { type Circuit, CircuitBreaker, type CircuitOptions, Client } from "../src/index.js";
import { Cluster, HOST, reservePort, totals, until } from "./support.js";

const logger = { debug: String, info: String, warn: String };

test("a stated service follows by default", () => {
  const policy = { adaptive: true };
  const cases: [string | undefined, CircuitOptions, string[]][] = [
    ["shop", { policy }, ["follow_by_default"]],
    ["shop", { policy: {} }, ["follow_by_default"]],
    ["shop", { policy, followDeployment: true }, ["follow"]],
    ["shop", { policy, followDeployment: false }, []],
    ["shop", {}, []],
    [undefined, { policy }, []],
  ];
  for (const [service, options, flags] of cases) {
    const { gate } = new Client({ standalone: true, logger, service }).circuit("pay", options);
    assert.deepEqual(JSON.stringify(gate.wanted()).match(/follow\w*/g) ?? [], flags);
  }
});

for (const stream of [true, false]) {
  test(`a forgotten circuit loses no outcome and still works, with stream ${stream}`, async (t) => {
    const cluster = await Cluster.start();
    const client = new Client({ ...cluster.options, logger, stream, reportInterval: 60_000 });
    t.after(() => client.close());
    client.runtime.maxGates = 20;
    const [kept, busy] = [client.circuit("kept"), client.circuit("busy")];
    const heard = new CircuitBreaker(String, { name: "heard", client }).on("open", String).circuit;
    await kept.call(String);
    const running = await busy.acquire();
    const gates = [kept.gate, busy.gate, heard.gate];
    const names = Array.from({ length: 100 }, (_, index) => `${index}`);
    for (const name of names) await client.circuit(name).call(String);
    assert.deepEqual(
      gates.map((gate) => gate.isForgotten),
      [true, false, false],
    );
    assert(client.runtime.cluster.gates.size <= 20);
    running.succeed();
    assert(await client.flush());
    for (const name of [...names, "kept", "busy"])
      assert.equal((await cluster.circuit(name))?.totals.successes, 1);
    for (const circuit of [kept, heard]) {
      await cluster.request(`/v1/circuits/${circuit.name}/open`, {});
      await until(() => circuit.state === "open");
    }
  });
}

test("connections do not grow with the names, and a kept circuit has its policy", async () => {
  const client = new Client({ endpoints: `${HOST}:${await reservePort()}`, logger, unreachableAfter: 1 });
  const kept = client.circuit("kept", { policy: { maxAttempts: 2 } });
  for (let index = 0; index < 40_000; index++) assert.equal(client.circuit(`${index}`).state, "closed");
  assert(client.runtime.cluster.gates.size <= 10_000);
  await until(() => client.runtime.context.connections.size <= 25);
  for (const circuit of [kept, client.circuit("kept")]) (await circuit.acquire()).fail("boom");
  assert.equal(kept.state, "open");
  await client.close(0);
});

test("concurrent calls count exactly, and reports skip the circuits that have become idle", async (t) => {
  const client = new Client({ ...(await Cluster.start()).options, logger, reportInterval: 20 });
  t.after(() => client.close());
  const circuits = ["a", "b", "c"].map((name) => client.circuit(name, { policy: { adaptive: true } }));
  const work = async (circuit: Circuit): Promise<void> => {
    for (let index = 0; index < 100; index++) await circuit.call(() => nextTurn());
  };
  for (const round of [1, 2]) {
    await Promise.all(circuits.flatMap((circuit) => Array.from({ length: 10 }, () => work(circuit))));
    await until(() => circuits.every(({ gate }) => !gate.recorder.isActive));
    for (const circuit of circuits) assert.deepEqual(await totals(circuit), [round * 1000, 0, 0, 0]);
  }
});
