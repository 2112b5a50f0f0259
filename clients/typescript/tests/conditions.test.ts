/** A subscriber can follow the replicated condition. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { type CircuitEvent, Client } from "../src/index.js";
import { Cluster, until } from "./support.js";

test("an event and the status tell the condition of a ramp", async (t) => {
  const client = new Client((await Cluster.start()).options);
  t.after(() => client.close());
  const circuit = client.circuit("ramp", { policy: { rampDuration: 600_000 } });
  const events: CircuitEvent[] = [];
  await client.subscribe((event) => events.push(event), { events: ["condition_updated"] });
  await circuit.open({ expiry: 1 });
  await until(() => circuit.call(() => true).catch(() => false));
  await until(() => events.length > 0);
  assert.equal(events[0]?.type, "condition_updated");
  assert.deepEqual([events[0].subtype, events[0].condition], ["condition_updated", "limited"]);
  assert.equal((await circuit.status()).replicatedCondition, "limited");
});
