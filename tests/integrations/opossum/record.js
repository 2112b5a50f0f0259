/**
 * Writes to `opened.txt` when opossum opens for each trace. `crates/client/tests/client/opossum.rs`
 * compares Brama with it, and needs no Node.js. To repeat it: `npm ci && npm run record`
 */

import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { mock } from "node:test";

import CircuitBreaker from "opossum";

import { STEP_MS, TRACES, trace } from "./traces.js";

/** The options of the policy in the Rust test. No rate of up to 500 calls equals the threshold. */
const OPTIONS = {
  rollingCountTimeout: 10_000,
  rollingCountBuckets: 10,
  errorThresholdPercentage: 45.001,
  volumeThreshold: 20,
  timeout: /** @type {const} */ (false),
  rollingPercentilesEnabled: false,
  enableSnapshots: false,
};

/**
 * @param {import("./traces.js").Call[]} calls
 * @returns {Promise<number | undefined>} the milliseconds until the breaker opens
 */
async function opensAfter(calls) {
  const breaker = new CircuitBreaker(async (/** @type {boolean} */ fails) => {
    if (fails) throw new Error("boom");
  }, OPTIONS);
  let now = 0;
  for (const call of calls) {
    const at = call.step * STEP_MS + STEP_MS / 2;
    mock.timers.tick(at - now);
    now = at;
    await breaker.fire(call.fails).catch(() => {});
    if (breaker.opened) break;
  }
  const { opened } = breaker;
  breaker.shutdown();
  return opened ? now : undefined;
}

// The breaker moves its window with an interval.
mock.timers.enable({ apis: ["setInterval", "setTimeout", "Date"] });
const { version, license } = createRequire(import.meta.url)("opossum/package.json");
const lines = [
  `# When opossum ${version} (${license}) opens, in milliseconds, for the traces 1 to ${TRACES}.`,
  "# Written by record.js",
];
for (let seed = 1; seed <= TRACES; seed++) {
  lines.push(String((await opensAfter(trace(seed))) ?? "never"));
}
writeFileSync(new URL("opened.txt", import.meta.url), `${lines.join("\n")}\n`);
