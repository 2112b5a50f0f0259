// Prometheus with the files in `config`: each query of the dashboard returns data, and each alert
// fires when its cause is there.
//
// Alerts fire after a second here, and not after the minute or more in the file.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { copyFile, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Cluster } from "../dashboard/cluster.js";
import { Prometheus, until } from "./prometheus.js";

const CONFIG = new URL("../../../config/", import.meta.url);
const MAX_CIRCUITS = 20;
const MAX_FILES = 400;

/** @type {Cluster} */
let cluster;
/** @type {Prometheus} */
let prometheus;
let folder = "";

before(async () => {
  cluster = await Cluster.start((id) => ({
    flags: ["--set", `limits.max_circuits=${MAX_CIRCUITS}`, "--set", "raft.compare_interval=1s"],
    // The first node has a limit of open files.
    prefix: id === 1 ? ["prlimit", `--nofile=${MAX_FILES}`] : [],
  }), { elections: Boolean(process.env.FAULTS) });
  folder = await mkdtemp(join(tmpdir(), "brama-monitoring-"));
  await copyFile(new URL("prometheus/alerts.yml", CONFIG), join(folder, "alerts.yml"));
  const config = await readFile(new URL("prometheus/prometheus.yml", CONFIG), "utf8");
  const targets = cluster.nodes.map(({ url }) => `"${new URL(url).host}"`).join(", ");
  // As the file says for nodes without [security].
  const plain = config.replaceAll(/^ +(scheme|tls_config|authorization):.*\n/gm, "").replace(/&nodes .*/, `&nodes [${targets}]`);
  assert.ok(!plain.includes(":7401"), "only these nodes are scraped");
  await writeFile(join(folder, "prometheus.yml"), plain);
  prometheus = await Prometheus.start(folder);
});

after(async () => {
  await prometheus?.stop();
  await cluster?.stop();
  await rm(folder, { recursive: true, force: true });
});

/** @param {string} expression */
const query = (expression) => prometheus.query(expression);

/** Waits until an alert fires. @param {string} name */
async function fires(name) {
  await until(`${name} fires`, async () => (await query(`ALERTS{alertname="${name}",alertstate="firing"}`)).length > 0);
  console.log(`${name} fires`);
}

/** The leader as this node sees it. @param {number} [node] */
async function leader(node = 0) {
  const { leader_id: id } = await cluster.request("GET", "/v1/cluster", undefined, node);
  return cluster.nodes[id - 1];
}

test("each query of the dashboard returns data", async () => {
  const { panels } = JSON.parse(await readFile(new URL("grafana/brama.json", CONFIG), "utf8"));
  /** @type {string[]} */
  const expressions = panels.flatMap((/** @type {any} */ { targets = [] }) => targets.map((/** @type {any} */ { expr }) => expr));
  assert.ok(expressions.length > 20);
  await cluster.register({ identifier: "first" }, { policy: { max_attempts: 1, expiry: { ms: 500 } } });
  await cluster.register({ identifier: "healthy" });
  const use = new AbortController();
  const watch = await fetch(`${cluster.nodes[0].url}/v1/watch`, { signal: use.signal });
  const using = (async () => {
    while (!use.signal.aborted) {
      await cluster.request("POST", "/v1/circuits/first/failure", {});
      const items = [{ name: { identifier: "first" }, summary: { rejected: 3 } }, { name: { identifier: "healthy" }, outcomes: Array(20).fill("success") }];
      await cluster.request("POST", "/v1/reports", { items });
      await cluster.request("GET", "/v1/circuits/unknown").catch(() => {});
      await sleep(200);
    }
  })();
  for (const expression of expressions) {
    const current = expression.replaceAll("$job", "brama").replaceAll("$circuits_job", "brama-circuits")
      .replaceAll(/\$(scope|circuit|condition)\b/g, ".*").replaceAll("$__rate_interval", "10s");
    await until(current, async () => (await query(current)).length > 0);
  }
  use.abort();
  await using;
  await watch.body?.cancel().catch(() => {});
});

test("no alert fires on a healthy cluster", async () => {
  await until("all nodes are scraped", async () => (await query('up{job="brama"} == 1')).length === 3);
  await sleep(5_000);
  // A busy machine delays the nodes for a moment, and here alerts do not wait until it is over. One late
  // timer counts for five minutes. The calls of the circuit `first` did fail.
  const lasting = 'ALERTS{alertname!="BramaTimersLate",circuit!="first"}';
  await until("no alert is left", async () => (await query(lasting)).length === 0);
});

test("each alert fires when its cause is there", { skip: !process.env.FAULTS }, async () => {
  const names = (await readFile(new URL("prometheus/alerts.yml", CONFIG), "utf8")).match(/(?<=alert: )\w+/g);
  const tested = new Set();
  const expect = async (/** @type {string} */ name) => {
    await fires(name);
    tested.add(name);
  };

  for (let i = 0; i < MAX_CIRCUITS - 2; i += 1) await cluster.register({ identifier: `filler ${i}` });
  await expect("BramaNearLimit");

  const [limited] = cluster.nodes;
  // Clients cannot take a node's reserve of descriptors, so its limit shrinks while it runs.
  const limitFiles = (/** @type {number} */ soft) => execFileSync("prlimit", [`--pid=${limited.process?.pid}`, `--nofile=${soft}:`]);
  const [{ value }] = await query(`process_open_fds{instance="${new URL(limited.url).host}"}`);
  const sockets = Array.from({ length: MAX_FILES / 2 }, () => connect(Number(new URL(limited.url).port), "127.0.0.1"));
  for (const socket of sockets) socket.on("error", () => {});
  // Some descriptors stay free: the node needs them to answer Prometheus.
  limitFiles(Math.ceil((Number(value[1]) + sockets.length) / 0.94));
  await expect("BramaDescriptors");
  limitFiles(MAX_FILES);
  for (const socket of sockets) socket.destroy();

  // The leader pauses for less than an election timeout while circuits end their open periods.
  const policy = { max_attempts: 1, expiry: { ms: 100 } };
  await cluster.request("PATCH", "/v1/policy", { policy });
  const pause = new AbortController();
  const pausing = (async () => {
    while (!pause.signal.aborted) {
      const items = Array.from({ length: MAX_CIRCUITS - 2 }, (_, i) => ({ name: { identifier: `filler ${i}` }, outcomes: ["failure"] }));
      await cluster.request("POST", "/v1/reports", { items }).catch(() => {});
      const { process } = await leader();
      process?.kill("SIGSTOP");
      await sleep(400);
      process?.kill("SIGCONT");
      await sleep(300);
    }
  })();
  await expect("BramaTimersLate");
  pause.abort();
  await pausing;

  const victim = cluster.nodes[2];
  await cluster.kill(victim);
  await expect("BramaNodeNotReady");
  await expect("BramaPeerBehind");

  // It starts again with a disk that is too small.
  victim.command.push("--set", "limits.min_free_bytes=1000000000000000");
  cluster.begin(victim);
  await expect("BramaDisk");
  await expect("BramaHistory");

  await cluster.request("POST", "/v1/circuits/first/open", { expiry: { ms: 5_000 } });
  await cluster.kill(victim);
  await cluster.kill(cluster.nodes[1]);
  await expect("BramaNoLeader");
  await expect("BramaTimersStuck");

  // All nodes lose their data.
  await cluster.kill(limited);
  victim.command.splice(-2);
  for (const node of cluster.nodes) await rm(join(cluster.folder, `node${node.id}`), { recursive: true });
  for (const node of cluster.nodes) cluster.begin(node);
  await expect("BramaNewCluster");

  // tests.yml has the metrics of clusters with these causes.
  const rules = await readFile(new URL("tests.yml", import.meta.url), "utf8");
  for (const name of rules.match(/(?<=alertname: )\w+/g) ?? []) tested.add(name);
  assert.deepEqual([...tested].sort(), names?.sort());
});
