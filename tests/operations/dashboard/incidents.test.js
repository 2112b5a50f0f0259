// What the page and the command line say about a limit, a suspension of most replicas, wrong
// requests, and a circuit that is removed during its outage. The clients and the node are real.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { checkAccessibility, keepPicture, startBrowser } from "./browser.js";
import { binary, Cluster, PATIENCE_MS } from "./cluster.js";

/** A suspension needs a minute, and a node that gives up a limit tries again after two. */
const STEP_MS = 5 * PATIENCE_MS;
const CIRCUITS = ["keys", "model", "search"];
const LIMIT = /Each replica may begin|The fleet may run/;
/** The time after which the successes of a circuit are regular, and a margin. */
const REGULAR_MS = 7_000;

/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").Page} */
let page;
/** @type {import("node:child_process").ChildProcess} */
let fleet;

const path = (/** @type {string} */ relative) => fileURLToPath(new URL(relative, import.meta.url));
const behave = (/** @type {string} */ line) => fleet.stdin?.write(`${line}\n`);
const open = (/** @type {string} */ name) => page.goto(`${cluster.nodes[0].url}/circuit?identifier=${name}`);

/** @param {string[]} words */
async function brama(...words) {
  return (await promisify(execFile)(binary(), [...words, "--timeout=30s", "--endpoints", new URL(cluster.nodes[0].url).host])).stdout;
}

/** @param {() => Promise<unknown>} holds */
async function until(holds) {
  const deadline = Date.now() + STEP_MS;
  while (!(await holds())) {
    assert.ok(Date.now() < deadline, String(holds));
    await sleep(500);
  }
}

/** @param {string} label @param {RegExp} text */
function says(label, text) {
  return page.locator(".summary div", { has: page.locator("dt", { hasText: label }) }).locator("dd", { hasText: text }).waitFor();
}

/** @param {string} name */
async function fitsScreens(name) {
  for (const screen of [{ width: 390, height: 844 }, { width: 1280, height: 800 }]) {
    await page.setViewportSize(screen);
    await keepPicture(page, `${name}-${screen.width}`);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
    assert.ok(await page.locator(".summary").evaluate((summary) => summary.getBoundingClientRect().bottom <= innerHeight));
  }
  await checkAccessibility(page, ".summary");
}

before(async () => {
  [cluster, browser] = await Promise.all([Cluster.start(undefined, { size: 1 }), startBrowser()]);
  const flags = ["-B", path("replicas.py"), new URL(cluster.nodes[0].url).host, ...CIRCUITS.map((name) => `${name}=adaptive`)];
  const env = { PATH: process.env.PATH, PYTHONPATH: path("../../../clients/python/src") };
  fleet = spawn("python3", flags, { env, stdio: ["pipe", "inherit", "inherit"] });
  page = await browser.newPage();
  page.setDefaultTimeout(STEP_MS);
  await until(async () => (await cluster.request("GET", "/v1/circuits")).circuits[2]?.totals.successes > 200);
  const began = Date.now();
  // Their minute passes during the first test.
  behave("keys revoked-for-most");
  await until(async () => Date.now() - began > REGULAR_MS);
  behave("model retired");
});

after(async () => {
  fleet?.kill("SIGKILL");
  await browser?.close();
  await cluster?.stop();
});

test("an adaptive circuit counts its stops, and a limit shows what was measured", async () => {
  await open("search");
  behave("search overloaded");
  await until(async () => /before_limit +[\d.]+ successes\/s.*\n +under_limit +[\d.]+ successes\/s/.test(await brama("status", "search")));
  for (const label of ["Before the limit", "Under the limit"]) await says(label, /^[\d.]+ successes per second.*measured for/);
  await page.locator("figcaption").getByText(/limited [1-9]/).waitFor();
  await page.locator(".meaning", { hasText: LIMIT }).waitFor();
  await fitsScreens("overload");

  behave("search dead");
  await page.locator("figcaption").getByText(/stopped [1-9]/).waitFor();
  // The stop has a limit too, which only paces its probes.
  await until(async () => {
    const { condition, limit } = (await cluster.request("GET", "/v1/circuits/search")).circuit;
    return condition === "down" && limit?.rate > 0;
  });
  assert.doesNotMatch(await page.locator(".meaning", { hasText: /^Calls are stopped/ }).innerText(), LIMIT);
  await page.getByRole("link", { name: "Circuits" }).click();
  const row = page.locator(".body .row", { hasText: "search" });
  await row.getByText(/^stopped for an outage$/).waitFor();
  await row.getByRole("link").click();
  behave("search working");
  await page.getByRole("table", { name: "Earlier incidents" }).getByText(/^Under the limit: /).first().waitFor();
  await until(async () => /under the limit [\d.]+ successes/.test(await brama("incidents", "search")));
  behave("search uncalled");
});

test("a suspension of most replicas comes first, and names their processes", async () => {
  await open("keys");
  await page.locator(".meaning").getByText(/^Most replicas are suspended/).waitFor();
  await page.locator(".title .badge.failing").waitFor();
  await says("Why", /^3 of 4 replicas stayed suspended/);
  await says("Failures from", new RegExp(`^3 of 4 replicas: .* pid ${fleet.pid} \\(suspended\\)`));
  assert.equal(await page.getByText("the limit").count(), 0, "nothing was limited");
  await fitsScreens("suspension");
  assert.match(await brama("status", "keys"), /^keys: most clients are suspended.*\n +condition +failing\n +incident .*3 of 4/);
  assert.match(await brama("events", "--from=oldest", "--event=suspension_started", "--count=1"), /3 of 4 clients stay suspended/);

  behave("keys working");
  await page.locator(".events").getByText("The suspension of most replicas is over").waitFor();
  await says("Last incident", /stayed suspended/);

  // The replicas have repeated their pauses by themselves, so the history has few events of them.
  const { incidents: [{ incident }] } = await cluster.request("GET", "/v1/circuits/keys/incidents");
  const at = Date.parse(incident.started_at) - 20_000;
  await page.goto(`${cluster.nodes[0].url}/circuit?identifier=keys&at=${new Date(at).toISOString()}`);
  await says("Suspended", /from .* \((\d+ min|[3-5]\d s)/);
  const { suspensions } = await cluster.request("GET", "/v1/circuits/keys/history");
  const lasting = suspensions.filter((/** @type {{ from: string, to: string }} */ { from, to }) => Date.parse(from) <= at && at <= Date.parse(to));
  assert.equal(lasting.length, 3, JSON.stringify(suspensions));
  assert.equal(await page.locator(".band .suspended").count(), suspensions.length);
});

test("only client errors are an incident, and are shown apart from other failures", async () => {
  await open("model");
  await page.locator(".meaning").getByText(/^All calls pass, but the dependency answers each one with a client error/).waitFor();
  await says("Why", /client errors and no success for a minute: the model is retired/);
  await says("Client errors", /^100.% of the failures/);
  await fitsScreens("wrong-requests");
  assert.match(await brama("status", "model"), /^model: closed, only client errors\n[^]*wrong_requests +\d+ of the failures/);
  behave("model working");
  await page.locator(".events").getByText("The incident of client errors is over").waitFor();
});

test("ended processes are not connected, and an unused outage is no recovery", async () => {
  fleet.kill("SIGKILL");
  await page.getByText("No connected client uses this circuit").waitFor();

  await cluster.register({ identifier: "dead" });
  await open("dead");
  await brama("report", "dead", "--failure", "5");
  await says("Why", /5 failures in a row/);
  await brama("configure", "--inactive-threshold=1s", "--configured-inactive-threshold=1s", "--cleanup-interval=1s");
  await page.locator(".events").getByText("ended as unused, no recovery was seen").waitFor();
  await page.getByRole("link", { name: "Incidents" }).click();
  const rows = page.getByRole("table", { name: "Ended incidents" }).getByRole("row");
  await rows.filter({ hasText: /dead.*no recovery was seen/ }).waitFor();
  assert.equal(await rows.filter({ hasText: "no recovery" }).count(), 1);
  assert.match(await brama("incidents", "dead"), /ended as unused, no recovery was seen/);
});
