/**
 * What a process learns while its node is silent or has no quorum. The conformance suite has the
 * cases that need several nodes.
 */

import assert from "node:assert/strict";
import { createServer } from "node:net";
import { before, test } from "node:test";

import type * as wire from "../src/base/wire.js";
import { type Circuit, Client } from "../src/index.js";
import { Cluster, listen, until } from "./support.js";

const OPEN = { admit: "none", state: "open", mode: {} } as const;
const logger = { debug: String, info: String, warn: String };
let cluster: Cluster;

before(async () => {
  cluster = await Cluster.start();
});

function admitsAfter(
  circuit: Circuit,
  revision: number,
  view: Partial<wire.View>,
  id = "cluster",
): Promise<boolean> {
  circuit.gate.onViewWithoutQuorum({ name: circuit.gate.name, revision, ...view }, id);
  return circuit.call(() => true).catch(() => false);
}

for (const stream of [true, false]) {
  test(`a first call and its report leave a node that is silent (stream: ${String(stream)})`, async (t) => {
    await cluster.request("/v1/client/sync", { circuits: [{ name: { identifier: "pay" }, register: {} }] });
    await cluster.request("/v1/circuits/pay/mode", { mode: "forced_open" });
    const endpoints = [await listen(createServer()), cluster.options.endpoints].join();
    const order = t.mock.method(Math, "random", () => 0);
    const client = new Client({ ...cluster.options, endpoints, stream, logger });
    order.mock.restore();
    t.after(() => client.close());
    // No attempt ends by its own deadline.
    client.runtime.context.extraWait = 600_000;
    await assert.rejects(client.circuit("pay").call(String), { rejectionCause: "forced" });
    assert(await client.flush());
    await until(() => client.health().connected);
  });
}

test("without a quorum, only the mode of the highest revision decides", async () => {
  const circuit = new Client({ standalone: true, logger }).circuit("heard");
  circuit.gate.onView({ name: circuit.gate.name, revision: 3, ...OPEN }, true);
  assert(!(await admitsAfter(circuit, 3, { admit: "all" })));
  assert(await admitsAfter(circuit, 4, { admit: "all" }));
  assert(!(await admitsAfter(circuit, 5, OPEN)));
  assert(!(await admitsAfter(circuit, 4, { admit: "all" })));
  assert(!(await admitsAfter(circuit, 9, { admit: "all" }, "another cluster")));
  assert(await admitsAfter(circuit, 6, { admit: "none", state: "open" }));
  assert(await admitsAfter(circuit, 7, { ...OPEN, mode: { remaining_ms: 0 } }));
  assert(await admitsAfter(circuit, 7, OPEN));
  assert(!(await admitsAfter(circuit, 8, OPEN)));
  assert.equal(circuit.state, "open");
});
