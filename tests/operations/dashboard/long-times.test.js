// What takes hours or days. The node restarts with a clock that libfaketime has moved.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { globSync } from "node:fs";
import { mkdtemp, readFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { startBrowser } from "./browser.js";
import { binary, Cluster, freePorts, PATIENCE_MS } from "./cluster.js";

const [LIBRARY] = globSync("/usr/lib/*/faketime/libfaketimeMT.so.1");
const [HOUR_S, DAY_S] = [3_600, 86_400];

/** @type {import("playwright-core").Browser} */
let browser;

// The browser does not know the CA of `brama init`.
before(async () => (browser = await startBrowser(["--ignore-certificate-errors"])));
after(() => browser?.close());

/** @param {number} seconds The distance from the real time. */
const clockAt = (seconds) => ({ LD_PRELOAD: LIBRARY, FAKETIME: `${seconds < 0 ? "" : "+"}${seconds}`, FAKETIME_DONT_FAKE_MONOTONIC: "1", NO_FAKE_STAT: "1" });

/** @param {Cluster} cluster @param {number} seconds */
async function restartAt(cluster, seconds) {
  const [node] = cluster.nodes;
  await cluster.kill(node);
  node.variables = clockAt(seconds);
  cluster.begin(node);
}

test("the history of several days has each outage at its own time", { skip: !LIBRARY }, async (t) => {
  const cluster = await Cluster.start(() => ({ variables: clockAt(-3 * DAY_S) }), { size: 1, elections: true });
  t.after(() => cluster.stop());
  const name = { identifier: "ledger" };
  for (const days of [3, 2, 1]) {
    // The cleanup removes a circuit after an idle day.
    await cluster.register(name, { if_exists: "keep" });
    await cluster.request("POST", "/v1/reports", { items: [{ name, outcomes: Array(5).fill("failure"), reason: `outage ${days}` }] });
    await cluster.request("POST", "/v1/circuits/ledger/reset", {});
    await restartAt(cluster, (1 - days) * DAY_S - HOUR_S * days);
    await cluster.ready(cluster.nodes[0]);
  }
  await cluster.register(name, { if_exists: "keep" });
  const page = await browser.newPage({ locale: "en-US", timezoneId: "UTC" });
  page.setDefaultTimeout(PATIENCE_MS);
  await page.goto(`${cluster.nodes[0].url}/circuit?identifier=ledger&range=${7_000 * DAY_S}`);
  await page.locator(".chart .totals", { hasText: "opened 3 times" }).waitFor();
  await page.getByRole("row", { name: "outage 3" }).getByRole("link").click();
  await page.locator(".meaning", { hasText: "2 d ago" }).waitFor();
  await page.locator(".events", { hasText: "outage 3" }).waitFor();
  assert.doesNotMatch(await page.locator(".events").innerText(), /outage [12]/);

  await page.getByRole("button", { name: "Try another policy..." }).click();
  await page.getByRole("button", { name: "Try the policy" }).click();
  await page.getByText("It really opened 1 time.").waitFor();
  await page.route(/try-policy/, (route) => route.abort());
  await page.getByRole("button", { name: "Try the policy" }).click();
  await page.getByText("The trial did not run.").waitFor();
  assert.equal(await page.getByText("It really opened").count(), 0);
});

test("a session ends after 8 hours, and the page then shows nothing of it", { skip: !LIBRARY }, async (t) => {
  const [[port], folder] = await Promise.all([freePorts(), mkdtemp(join(tmpdir(), "brama-session-"))]);
  await promisify(execFile)(binary(), ["init", folder, "--host", "127.0.0.1", "--port", String(port)]);
  const url = `https://127.0.0.1:${port}`;
  const cluster = new Cluster(folder, [{ id: 1, url, command: [binary(), "serve", "--config", join(folder, "node1.toml"), "--log-level", "error"] }], { elections: true });
  t.after(() => cluster.stop());
  const page = await browser.newPage({ ignoreHTTPSErrors: true });
  page.setDefaultTimeout(PATIENCE_MS);
  const token = (await readFile(join(folder, "admin.token"), "utf8")).trim();
  /** Waits until the node has registered a circuit, so that its time has advanced. @param {string} identifier */
  const register = async (identifier) => {
    const options = { headers: { authorization: `Bearer ${token}` }, data: { name: { identifier }, if_exists: "keep" } };
    const deadline = Date.now() + PATIENCE_MS;
    while (!(await page.request.post(`${url}/v1/circuits`, options).catch(() => undefined))?.ok()) {
      assert.ok(Date.now() < deadline, "the node is ready");
      await sleep(100);
    }
  };
  await restartAt(cluster, 0);
  await register("vault");
  await page.goto(url);
  await page.locator("#token:focus").fill(token);
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "vault" }).waitFor();

  await restartAt(cluster, 8 * HOUR_S - 600);
  await register("evening");
  await page.getByRole("link", { name: "evening" }).waitFor();
  await restartAt(cluster, 8 * HOUR_S + 60);
  await register("night");
  await page.getByRole("heading", { name: "Sign in" }).waitFor();
  assert.doesNotMatch(await page.content(), /vault|evening|night/);
});
