// The figures of the page are those that the node has recorded. The browser and the node are real.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, afterEach, before, beforeEach, test } from "node:test";

import { SCREENS, clickAt, keepPictures, startBrowser } from "./browser.js";
import { Cluster, PATIENCE_MS } from "./cluster.js";

const MINUTE_MS = 60_000;
const NEVER_OPENS = 4_294_967_295;
const MAX_CIRCUITS = 40;

/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").Page} */
let page;
/** @type {string[]} */
const problems = [];

before(async () => {
  const flags = [`--set=limits.max_circuits=${MAX_CIRCUITS}`];
  [cluster, browser] = await Promise.all([Cluster.start(() => ({ flags }), { size: 1 }), startBrowser()]);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

beforeEach(async () => {
  page = await browser.newPage({ locale: "en-US", timezoneId: "UTC" });
  page.setDefaultTimeout(PATIENCE_MS);
  page.on("pageerror", (error) => problems.push(String(error)));
});

afterEach(async () => {
  await page.close();
  assert.deepEqual(problems, [], "the browser reports no errors");
});

const open = (/** @type {string} */ path) => page.goto(cluster.nodes[0].url + path);
const command = (/** @type {string} */ path, body = {}) => cluster.request("POST", `/v1/circuits/${path}`, body);
const history = (/** @type {string} */ identifier) => cluster.request("GET", `/v1/circuits/${identifier}/history`);
const totals = (/** @type {RegExp} */ text) => page.locator(".chart .totals", { hasText: text }).waitFor();
const line = (/** @type {string} */ label) => page.locator(".summary div", { has: page.locator("dt", { hasText: label }) }).locator("dd");
const timeOfDay = (/** @type {string} */ time) => `${time.slice(11, 19)} UTC`;

/** @param {string} identifier @param {string} outcome @param {number} count @param {string} [reason] */
function report(identifier, outcome, count, reason) {
  return cluster.request("POST", "/v1/reports", { items: [{ name: { identifier }, outcomes: Array(count).fill(outcome), reason }] });
}

test("the chart of 5 minutes has the calls from before a restart", async () => {
  await cluster.register({ identifier: "restarted" }, { policy: { max_attempts: NEVER_OPENS } });
  await report("restarted", "failure", 40);
  await open("/circuit?identifier=restarted&range=300000");
  await totals(/^40 calls, 40 failed/);
  const [node] = cluster.nodes;
  await cluster.kill(node);
  cluster.begin(node);
  await cluster.ready(node);
  await report("restarted", "success", 7);
  for (const range of [5 * MINUTE_MS, 15 * MINUTE_MS]) {
    await open(`/circuit?identifier=restarted&range=${range}`);
    await totals(/^47 calls, 40 failed/);
  }
});

test("slow calls have slow bars", async () => {
  await cluster.register({ identifier: "slow" }, { policy: { slow_call_duration_ms: 100, minimum_calls: 1_000 } });
  await report("slow", "slow", 20);
  await open("/circuit?identifier=slow&range=300000");
  await totals(/^20 calls, 0 failed, 20 slow/);
  assert.deepEqual([await page.locator(".plot .slow").count(), await page.locator(".plot .succeeded").count()], [1, 0]);
  await open("/?search=slow");
  assert.match((await page.locator(".spark .slow").getAttribute("d")) ?? "", /^M/);
});

test("the chart of an earlier time has no calls from after its range", async () => {
  await cluster.register({ identifier: "later" });
  await report("later", "success", 100);
  await open("/circuit?identifier=later");
  await totals(/^100 calls/);
  const minute = Math.floor(Date.parse((await cluster.request("GET", "/v1/circuits/later/history?since_ms=600000")).periods[0].from) / MINUTE_MS) * MINUTE_MS;
  await open(`/circuit?identifier=later&at=${new Date(minute - 7 * MINUTE_MS).toISOString()}`);
  assert.equal(Number(await page.locator(".chart").getAttribute("data-to")), minute);
  assert.equal(await page.locator(".plot rect").count(), 0);
  await open(`/circuit?identifier=later&at=${new Date(minute - 6 * MINUTE_MS).toISOString()}`);
  await totals(/^100 calls/);
});

test("failures after an incident have their own start, and a note is not their cause", async () => {
  await cluster.register({ identifier: "again" }, { policy: { max_attempts: 50 } });
  await report("again", "failure", 50, "connection refused");
  const { circuit } = await command("again/reset", { reason: "fixed by Alice" });
  await report("again", "failure", 10);
  await open("/circuit?identifier=again");
  await line("Failing since").waitFor();
  const { failing_since: since } = await history("again");
  assert.ok(Date.parse(since) >= Date.parse(circuit.changed_at), `${since} is not before the end of the incident`);
  assert.ok((await line("Failing since").innerText()).includes(timeOfDay(since)));
  await line("Traffic").getByText("failed").waitFor();
  assert.equal(await line("Why").count(), 0);
  assert.equal(await page.locator(".columns").getByText("fixed by Alice").count(), 0);

  await open("/?search=again");
  await page.locator(".body .since", { hasText: timeOfDay(since) }).waitFor();
  assert.equal(await page.locator(".body .reason").innerText(), "");
  await report("again", "failure", 1, "timed out");
  await page.locator(".body .reason", { hasText: "timed out" }).waitFor();
});

test("an outage comes before a circuit that somebody has opened", async () => {
  for (const identifier of ["order a", "order b"]) await cluster.register({ identifier });
  await command("order a/open");
  await report("order b", "failure", 5);
  await open("/?search=order");
  await page.locator(".body .badge.down").nth(1).waitFor();
  assert.deepEqual(await page.locator(".body .name").allInnerTexts(), ["order b", "order a"]);
});

test("the audit is live, and has values and reasons", async () => {
  await cluster.register({ identifier: "audited" }, { policy: { max_attempts: 7 } });
  await page.setViewportSize(SCREENS[1]);
  await open("/cluster");
  const rows = page.locator(".audit li");
  await rows.first().waitFor();
  await cluster.request("PATCH", "/v1/circuits/audited/policy", { policy: { expiry: { ms: 90_000 } }, actor: "Alice" });
  await command("audited/open", { reason: "<b>maintenance" });
  await rows.nth(0).filter({ hasText: /audited: Opened until .*Reason: <b>maintenance/ }).waitFor();
  await rows.nth(1).filter({ hasText: /audited: Policy changed by Alice.*expiry from \w+ to 1m 30s/ }).waitFor();
  await page.locator(".audit").scrollIntoViewIfNeeded();
  await keepPictures(page, "audit");

  await open("/cluster?changes=1");
  await clickAt(page.getByRole("button", { name: "Show older" }));
  await rows.nth(1).filter({ hasText: "Policy changed by Alice" }).waitFor();
});

test("each page warns before the table is full, and names the service", async () => {
  await open("/cluster");
  await page.getByText("Node 1 is the leader").waitFor();
  assert.equal(await page.locator(".warning").count(), 0);
  const id = randomBytes(16).toString("hex");
  const count = 0.9 * MAX_CIRCUITS - (await cluster.request("GET", "/v1/cluster")).circuits;
  const circuits = Array.from({ length: count }, (_, i) => ({ name: { identifier: `host${i}` }, register: {} }));
  await cluster.request("POST", "/v1/client/sync", { client: { instance: id, service: "<i>crawler" }, session: { id, sequence: 0 }, circuits });
  const summary = "The table of circuits is almost full, and the service <i>crawler has the most";
  await page.locator("main .warning", { hasText: summary }).getByText(`of at most ${MAX_CIRCUITS} circuits`).waitFor();
  await clickAt(page.getByRole("link", { name: "Circuits" }));
  await page.locator("#app > .warning", { hasText: summary }).waitFor();
});
