// A dialog sends what it shows, and does what its button says. The browser and the node are real.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { startBrowser } from "./browser.js";
import { Cluster, PATIENCE_MS } from "./cluster.js";

/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").Page} */
let page;

before(async () => {
  [cluster, browser] = await Promise.all([Cluster.start(undefined, { size: 1 }), startBrowser()]);
  page = await browser.newPage({ locale: "en-US" });
  page.setDefaultTimeout(PATIENCE_MS);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

const open = (/** @type {string} */ path) => page.goto(cluster.nodes[0].url + path);
const click = (/** @type {string | RegExp} */ name) => page.getByRole("button", { name, exact: true }).click();
const field = (/** @type {string} */ label) => page.getByRole("dialog").getByLabel(label, { exact: true });
const status = async (/** @type {string} */ identifier) => (await cluster.request("GET", `/v1/circuits/${identifier}`)).circuit;
const report = (/** @type {string} */ identifier, /** @type {object} */ item) => cluster.request("POST", "/v1/reports", { items: [{ name: { identifier }, ...item }] });

/** Confirms the dialog, and returns the body of its first change. */
async function confirm() {
  const sent = page.waitForRequest((request) => request.method() !== "GET" && !request.url().includes("preview"));
  await page.locator('dialog .primary[aria-disabled="false"]').click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  return (await sent).postDataJSON();
}

test("a stop outlasts the policy's expiry, keeps what is not changed, and ends when calls are allowed", async () => {
  await cluster.register({ identifier: "stop" }, { policy: { expiry: { ms: 50 } } });
  await open("/circuit?identifier=stop");
  await click("Stop all calls...");
  assert.deepEqual(await confirm(), { origin: "dashboard", mode: "forced_open" });
  await sleep(300);
  assert.equal((await status("stop")).state, "open");

  await click("Keep calls stopped...");
  await field("End after").fill("60 min");
  await field("Reason").fill("repair");
  await confirm();
  const end = Date.parse((await status("stop")).mode.ends_at);
  await page.locator(".meaning", { hasText: "no call passes for" }).waitFor();
  await click("Keep calls stopped...");
  assert.equal(await field("Reason").inputValue(), "repair");
  await field("Reason").fill("x".repeat(1025));
  await click("Stop all calls");
  await page.getByText("Reason: it has 1,025 bytes").waitFor();
  await field("Reason").fill("new disk");
  await confirm();
  const { mode } = await status("stop");
  assert.ok(mode.reason === "new disk" && Math.abs(Date.parse(mode.ends_at) - end) < 30_000, JSON.stringify(mode));

  await page.getByText("new disk").first().waitFor();
  await click("Keep calls stopped...");
  await field("End after").fill("1s");
  assert.equal((await confirm()).reason, "new disk");
  await page.locator(".title .badge.healthy").waitFor();

  await click("Stop all calls...");
  await confirm();
  await click("Allow calls...");
  await confirm();
  const allowed = await status("stop");
  assert.deepEqual([allowed.state, allowed.mode], ["closed", undefined]);
});

test("after a switch between actions, a change of several has only the visible fields", async () => {
  /** Each action with one of its fields, and its request while they are empty. @type {[string, string | undefined, object][]} */
  const actions = [
    ["open", "Half-open after", { open: {} }],
    ["configure", "How long the circuit stays open", { configure: { policy: { max_attempts: 9 }, clear: [] } }],
    ["forced_closed", "End after", { set_mode: { mode: "forced_closed" } }],
    ["normal", undefined, { set_mode: { mode: "normal" } }],
  ];
  for (const [from, label] of actions.filter(([, label]) => label)) {
    for (const [to, , expected] of actions.filter(([to]) => to !== from)) {
      const identifier = `${from}-${to}`;
      await cluster.register({ identifier });
      await cluster.request("POST", `/v1/circuits/${identifier}/mode`, { mode: "metrics_only" });
      await open("/");
      await click("Change several...");
      await field("Names").fill(` nothing, ${identifier} `);
      await field("Change").selectOption(from);
      await field(String(label)).fill("7h");
      await field("Change").selectOption(to);
      if (to === "configure") await field("Failures in a row that open the circuit").fill("9");
      const { selector, command_id: id, origin, ...action } = await confirm();
      assert.ok(id && origin && selector.identifier === identifier);
      assert.deepEqual(action, expected, identifier);
    }
  }
});

test("a switch between modes keeps the visible time", async () => {
  await cluster.register({ identifier: "forced" });
  await open("/circuit?identifier=forced");
  await click("Force a mode...");
  await field("End after").fill("1h");
  await field("Mode").selectOption("metrics_only");
  assert.deepEqual(await confirm(), { origin: "dashboard", mode: "metrics_only", duration_ms: 3_600_000 });
});

test("ending the mode of several says which stay stopped", async () => {
  await cluster.register({ scope: "under", identifier: "a" }, { metadata: { team: "payments" } });
  await cluster.request("POST", "/v1/circuits/a/open?scope=under", { expiry: { never: true } });
  await cluster.request("POST", "/v1/circuits/a/mode?scope=under", { mode: "forced_closed" });
  await open("/?search=team%3Dpayments");
  await click("Change several...");
  await field("Names").fill("under/a");
  await field("Change").selectOption("normal");
  await page.locator(".caution", { hasText: "1 circuit is open underneath the mode" }).waitFor();
});

test("emptying a field keeps the value of a service's code, and the change has its reason", async () => {
  await cluster.register({ identifier: "coded" }, { policy: { max_attempts: 7 } });
  await cluster.request("PATCH", "/v1/circuits/coded/policy", { policy: { expiry: { ms: 5_000 } } });
  await open("/circuit?identifier=coded");
  await click("Change policy...");
  await page.getByText("From: this circuit, code").waitFor();
  for (const label of ["Failures in a row that open the circuit", "How long the circuit stays open"]) await field(label).fill("");
  await field("Reason").fill("back to normal");
  await confirm();
  const { policy } = await status("coded");
  assert.deepEqual([policy.max_attempts, policy.expiry.ms], [7, 60_000]);
  await page.locator(".events", { hasText: "back to normal" }).waitFor();
});

test("the events count the classes of reports that begin with successes", async () => {
  await cluster.register({ identifier: "mixed" }, { policy: { max_attempts: 1_000 } });
  const outcomes = [...Array(8).fill("success"), ...Array(10).fill("failure")];
  await report("mixed", { outcomes: ["failure", "failure"], classes: { timeout: 2 } });
  await report("mixed", { outcomes, classes: { 503: 10 } });
  await open("/circuit?identifier=mixed");
  await page.locator(".events", { hasText: /12 failed calls.*503: 10, timeout: 2/ }).waitFor();
  await report("mixed", { outcomes, classes: { 503: 10 } });
  await page.locator(".events", { hasText: /22 failed calls.*503: 20, timeout: 2/ }).waitFor();
});

test("a circuit with slow calls names them and their host, and Back returns to its link", async () => {
  await cluster.register({ identifier: "slow" }, { policy: { slow_call_duration_ms: 100, minimum_calls: 1_000 } });
  for (const [host, outcome] of Object.entries({ quick: "success", crawling: "slow" })) {
    const session = { id: randomBytes(16).toString("hex"), sequence: 1 };
    const client = { instance: session.id, service: "checkout", host };
    await cluster.request("POST", "/v1/client/sync", { client, session, items: [{ name: { identifier: "slow" }, outcomes: Array(10).fill(outcome) }] });
  }
  await open("/?search=slow");
  await page.getByRole("link", { name: "slow" }).press("Enter");
  await page.locator(".summary", { hasText: /calls are slow.*1 of 2 replicas: crawling/s }).waitFor();
  await page.goBack();
  await page.locator("a:focus", { hasText: "slow" }).waitFor();
});
