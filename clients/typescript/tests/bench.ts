/** Runs compare.ts in a process of its own, because the test runner makes all promises slow. */

import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";

import { Cluster } from "./support.js";

test("guarded calls", async () => {
  const env = { ...process.env, ...(await Cluster.start()).environment };
  execFileSync(process.execPath, [join(__dirname, "compare.js")], { env, stdio: "inherit" });
});
