/** Runs each benchmark in a process of its own, because the test runner slows all promises. */

import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";

import { Cluster } from "./support.js";

test("guarded calls", async () => {
  const env = { ...process.env, ...(await Cluster.start()).environment };
  for (const file of ["compare.js", "tracking.js"])
    execFileSync(process.execPath, [join(__dirname, file)], { env, stdio: "inherit" });
});
