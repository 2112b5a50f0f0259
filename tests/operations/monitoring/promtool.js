// `promtool test rules` with the alerts in `config`.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

/**
 * Fails unless these tests of promtool pass.
 * @param {import("node:test").TestContext} t
 * @param {object[]} tests
 * @param {string} [interval] That of the evaluations.
 */
export async function testRules(t, tests, interval = "1m") {
  const folder = await mkdtemp(join(tmpdir(), "brama-promtool-"));
  t.after(() => rm(folder, { recursive: true }));
  const rules = fileURLToPath(new URL("../../../config/prometheus/alerts.yml", import.meta.url));
  // JSON is YAML.
  await writeFile(join(folder, "tests.yml"), JSON.stringify({ rule_files: [rules], evaluation_interval: interval, tests }));
  const { status, stdout, stderr } = spawnSync("promtool", ["test", "rules", join(folder, "tests.yml")], { encoding: "utf8" });
  assert.equal(status, 0, stdout + stderr);
}
