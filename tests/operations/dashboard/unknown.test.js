// What is not known is never shown as good. The browser and the three nodes are real.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { SCREENS, checkAccessibility, clickAt, keepPictures, startBrowser } from "./browser.js";
import { Cluster, PATIENCE_MS } from "./cluster.js";

/** In full size, the pause outlasts the 30 seconds of calls from which a condition is made. */
const PAUSE_MS = process.env.BRAMA_SIZE === "full" ? 40_000 : 0;
/**
 * On a busy machine, the pause outlasts the election timeout of 45 to 60 s. The nodes then need an
 * election when they resume, and each undecided one costs that time again.
 */
const ELECTIONS_MS = 4 * 60_000;
const GOOD = /Healthy|All calls pass|incident ended|No circuit has an incident|No calls in/;

/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").Page} */
let page;
/** @type {string[]} */
const problems = [];

const open = (/** @type {string} */ path) => page.goto(cluster.nodes[0].url + path);
const row = (/** @type {string} */ name) => page.locator(".body .row", { hasText: name });
const banner = (/** @type {string | RegExp} */ text) => page.locator(".banner.problem", { hasText: text }).waitFor();

/** Reports calls of which a fifth fails. */
function report() {
  const outcomes = Array.from({ length: 100 }, (_, i) => (i % 5 === 0 ? "failure" : "success"));
  return cluster.request("POST", "/v1/reports", { items: [{ name: { identifier: "search" }, outcomes }] }, 0);
}

before(async () => {
  [cluster, browser] = await Promise.all([Cluster.start(), startBrowser()]);
  for (const identifier of ["search", "mail"]) await cluster.register({ identifier });
  for (const action of ["open", "close"]) await cluster.request("POST", `/v1/circuits/mail/${action}`, {});
  page = await browser.newPage({ viewport: SCREENS[1], locale: "en-US", timezoneId: "UTC" });
  page.setDefaultTimeout(PATIENCE_MS);
  page.on("pageerror", (error) => problems.push(String(error)));
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
  assert.deepEqual(problems, [], "the browser reports no errors");
});

test("without a majority, each page has the last known condition and its age", async (t) => {
  const signal = (/** @type {NodeJS.Signals} */ name) => cluster.nodes.slice(1).forEach((node) => node.process?.kill(name));
  t.after(() => signal("SIGCONT"));
  await open("/");
  await row("mail").getByText("incident ended").waitFor();
  await report();
  await row("search").locator(".badge.failing").waitFor();
  await report();
  signal("SIGSTOP");
  await sleep(PAUSE_MS);
  // The second round is that of a new visitor.
  for (const isNew of [false, true]) {
    if (isNew) await page.goto("about:blank").then(() => open("/"));
    await row("search").locator(".state", { hasText: /^Not known was failing \d+ (s|min) ago$/ }).waitFor();
    await row("mail").locator(".state", { hasText: /^Not known was healthy/ }).waitFor();
    assert.doesNotMatch(await page.locator(".body").innerText(), GOOD);
  }
  await banner(/not in contact with a majority.*The conditions are not known since \d\d:\d\d:\d\d UTC/);
  assert.equal(await page.locator(".banner", { hasText: "stalled" }).count(), 0);
  assert.equal(await page.title(), "(not known) Brama");
  await checkAccessibility(page);
  await keepPictures(page, "unknown-list");
  await page.setViewportSize(SCREENS[1]);

  await clickAt(page.getByRole("link", { name: "search" }));
  await page.locator(".meaning", { hasText: /^Its condition is not known\. It was failing at .* ago\)/ }).waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), GOOD);
  await keepPictures(page, "unknown-circuit");
  await clickAt(page.getByRole("link", { name: "Incidents" }));
  await page.getByText(/It is not known whether a circuit has an incident|The incidents are not known/).waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), GOOD);

  await clickAt(page.getByRole("link", { name: "Circuits" }));
  signal("SIGCONT");
  await row("mail").locator(".badge.healthy").waitFor({ timeout: ELECTIONS_MS });
  await page.locator(".banner.problem").waitFor({ state: "detached" });
});

test("without its node, the page has the last known condition, and then that node's lost majority", async () => {
  await open("/?search=mail");
  await row("mail").locator(".badge.healthy").waitFor();
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
  await banner("Connection lost");
  await row("mail").locator(".state", { hasText: /^Not known was healthy \d+ s ago$/ }).waitFor();

  cluster.begin(cluster.nodes[0]);
  await banner("The other nodes are down, or this one is cut off");
  await page.goto("about:blank");
  await open("/cluster");
  await page.locator("main .problem", { hasText: /not in contact with a majority.* 1 of 3 nodes answers\./ }).waitFor();
  assert.equal(await page.locator(".nodes tr.problem").count(), 2);
  await banner("not in contact with a majority");
  assert.doesNotMatch(await page.locator("main").innerText(), /Loading|up to date|equal/);
  await keepPictures(page, "unknown-cluster");
  await clickAt(page.getByRole("link", { name: "Circuits" }));
  await page.getByText("The circuits are not known.").waitFor();
});
