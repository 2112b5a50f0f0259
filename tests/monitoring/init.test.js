// From `brama init` to an alert that names a circuit, with the files and commands that it gives.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";

import { binary, Cluster, freePortRange } from "../dashboard/cluster.js";
import { Prometheus, until } from "./prometheus.js";

const run = promisify(execFile);
/** With the characters that a label and a template must escape. */
const NAME = 'pay "api" \\ {{ 1 }} é';

test("after brama init, Prometheus fires an alert that names the circuit", async (t) => {
  const folder = await mkdtemp(join(tmpdir(), "brama-init-"));
  const files = join(folder, "brama");
  const port = await freePortRange();
  const nodes = [1, 2, 3].map((id) => {
    const command = [binary(), "serve", "--config", join(files, `node${id}.toml`), "--log-level", "warn"];
    return { id, url: `https://127.0.0.1:${port + id - 1}`, command };
  });
  const cluster = new Cluster(folder, nodes);
  /** @type {Prometheus[]} */
  const started = [];
  t.after(async () => {
    await started[0]?.stop();
    await cluster.stop();
  });
  const { stdout: advice } = await run(binary(), ["init", "--port", String(port)], { cwd: folder });
  for (const node of nodes) cluster.begin(node);
  const env = Object.fromEntries([...advice.matchAll(/export (\w+)=(.*)/g)].map(([, name, value]) => [name, value]));
  const brama = (/** @type {string[]} */ ...words) => run(binary(), [...words, "--timeout", "30s"], { cwd: folder, env });
  await until("the cluster is ready", () => brama("token", "list").then(() => true));
  const [, createToken] = /brama (token create .*)/.exec(advice) ?? assert.fail(advice);
  await brama(...createToken.split(" "));
  assert.match(advice, /prometheus --config.file=brama\/prometheus.yml/);
  await run("promtool", ["check", "config", join(files, "prometheus.yml")]);
  const prometheus = await Prometheus.start(files);
  started.push(prometheus);

  const circuit = [NAME, "--scope", "shop"];
  await brama("register", "healthy");
  await brama("register", ...circuit, "--max-attempts", "1", "--expiry", "1s");
  await brama("failure", ...circuit);
  await until("both jobs scrape all nodes", async () => (await prometheus.query("up == 1")).length === 6);
  // The circuit is half-open by then, and its incident lasts.
  await until("the alert fires", async () => {
    const [alert, ...others] = await prometheus.firing("BramaCircuitOpen");
    assert.deepEqual(others, []);
    return alert.annotations.summary.startsWith(`Circuit shop / ${NAME} has been open for `)
      && alert.labels.circuit === NAME && alert.labels.scope === "shop";
  });

  await brama("close", ...circuit);
  await until("the alert ends", async () => (await prometheus.firing("BramaCircuitOpen")).length === 0);
});
