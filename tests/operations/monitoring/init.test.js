// From `brama init` to a pager, with the files and commands that it and the manual give.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtemp, readFile, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";

import { binary, Cluster, freePorts } from "../dashboard/cluster.js";
import { Alertmanager, ROUTING_KEY } from "./alertmanager.js";
import { Prometheus, until } from "./prometheus.js";

const run = promisify(execFile);
/** With the characters that a label, a template and Slack must escape. */
const NAME = 'pay "api" \\ {{ 1 }} é <!here>';

test("after brama init, an alert that names the circuit reaches the pager, and ends there", async (t) => {
  const folder = await mkdtemp(join(tmpdir(), "brama-init-"));
  const files = join(folder, "brama");
  const [port] = await freePorts();
  const nodes = [1, 2, 3].map((id) => {
    const command = [binary(), "serve", "--config", join(files, `node${id}.toml`), "--log-level", "warn"];
    return { id, url: `https://127.0.0.1:${port + id - 1}`, command };
  });
  const cluster = new Cluster(folder, nodes);
  /** @type {Prometheus[]} */
  const started = [];
  const alertmanager = new Alertmanager();
  t.after(async () => {
    await alertmanager.stop();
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
  await alertmanager.start(files);
  const config = await readFile(join(files, "prometheus.yml"), "utf8");
  const alerting = config.replace("#alerting:", "alerting:").replace("127.0.0.1:9093", alertmanager.address);
  await writeFile(join(files, "prometheus.yml"), alerting);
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

  // A busy machine can cause other alerts.
  const pages = () => alertmanager.received.pagerduty.filter(({ payload }) => payload.summary.includes(NAME));
  await until("the pager is triggered", async () => pages().length > 0);
  const [{ routing_key: key, event_action: action, payload }] = pages();
  assert.deepEqual([key, action, payload.severity], [ROUTING_KEY, "trigger", "critical"]);
  assert.ok(payload.summary.startsWith(`Circuit shop / ${NAME} has been open for `), payload.summary);
  assert.ok(payload.summary.endsWith(" (brama-circuits)"), "the labels of the cluster follow");

  await brama("close", ...circuit);
  await until("the pager's incident is resolved", async () => pages().at(-1).event_action === "resolve");
  assert.deepEqual(await prometheus.firing("BramaCircuitOpen"), []);
  assert.equal(new Set(pages().map((page) => page.dedup_key)).size, 1);

  await brama("mode", ...circuit, "forced_open");
  const text = `Circuit shop / ${NAME.replace("<!here>", "&lt;!here&gt;")} is still forced_open`;
  await until("a warning reaches Slack", async () => alertmanager.received.slack.some(({ attachments }) => attachments[0].text.includes(text)));
  assert.equal(pages().at(-1).event_action, "resolve");
});
