// What an operator could misread: a page that has not loaded, counts in the thousands, periods,
// buttons without an effect, and a stall. The browser and the three nodes are real.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, afterEach, before, beforeEach, test } from "node:test";

import { checkAccessibility, keepPicture, startBrowser } from "./browser.js";
import { Cluster, PATIENCE_MS } from "./cluster.js";

/** The second one is the narrowest screen with tables. */
const WIDTHS = [1280, 1030, 400];
const LONG_REASON = "the upstream has refused the connection, ".repeat(6);

/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").Page} */
let page;
/** @type {string[]} */
const problems = [];

before(async () => {
  [cluster, browser] = await Promise.all([Cluster.start(), startBrowser()]);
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
const traffic = () => page.locator(".summary div", { hasText: "Traffic" }).locator("dd");
const successes = (/** @type {number} */ count) => ({ successes: count, leading_successes: count });
const failures = (/** @type {number} */ count) => ({ failures: count, leading_failures: count, longest_failures: count, trailing_failures: count });

/**
 * Reports calls to the first node, as a replica of the service `checkout`.
 * @param {string} identifier
 * @param {object} summary
 */
function report(identifier, summary) {
  const client = { instance: "1".repeat(32), service: "checkout", host: "checkout-7d9f8b6c5d-x2k9p", dropped_outcomes: 1_155 };
  const session = { id: randomBytes(16).toString("hex"), sequence: 1 };
  const items = [{ name: { identifier }, summary, reason: LONG_REASON }];
  return cluster.request("POST", "/v1/client/sync", { client, session, timeout_ms: 30_000, items }, 0);
}

/** The disabled buttons of the page, with their reasons. Each reason is also visible as text. */
async function disabled() {
  const buttons = await page.locator("main button:disabled").evaluateAll((all) => all.map((each) => [each.textContent, each.getAttribute("title") ?? ""]));
  for (const [, reason] of buttons) await page.locator(".obstacles", { hasText: reason }).first().waitFor();
  return Object.fromEntries(buttons);
}

/** The figures of the page that reach over two lines. This runs in the browser. */
function wrappedFigures() {
  const texts = document.createTreeWalker(/** @type {Element} */ (document.querySelector("main")), NodeFilter.SHOW_TEXT);
  const found = [];
  while (texts.nextNode()) {
    for (const { 0: figure, index } of texts.currentNode.textContent?.matchAll(/\d[\d,]*( %| s\b| min\b)|\d+(,\d+)+/g) ?? []) {
      const range = new Range();
      range.setStart(texts.currentNode, index);
      range.setEnd(texts.currentNode, index + figure.length);
      if (new Set([...range.getClientRects()].map(({ top }) => top)).size > 1) found.push(figure);
    }
  }
  return found;
}

test("a circuit says that it has no calls only when the node has said so", async () => {
  await cluster.register({ identifier: "unused" });
  await command("unused/open", { expiry: { never: true } });
  /** @type {import("playwright-core").Route[]} */
  const held = [];
  await page.route(/circuits\/unused\/traffic/, (route) => void held.push(route));
  await open("/circuit?identifier=unused");
  await page.getByText("No connected client uses this circuit").waitFor();
  // On a slow machine, the request can have timed out.
  assert.match(await traffic().innerText(), /^(Loading\.\.\.|Not known)/);
  await Promise.allSettled(held.map((route) => route.abort()));
  await traffic().getByText("Not known. This node does not answer.").waitFor();
  await page.unrouteAll();
  await traffic().getByText("No calls in the last 30 seconds").waitFor();
});

test("an open circuit says when its next probe is", async () => {
  await cluster.register({ identifier: "probed" });
  await command("probed/open", { expiry: { ms: 600_000 } });
  await open("/?search=probed");
  await page.locator(".body .state").getByText(/^next probe in \d+ min/).waitFor();
  await page.getByRole("link", { name: "probed" }).click();
  await page.locator(".meaning", { hasText: /no call passes: next probe in \d+ min/ }).waitFor();
});

test("tables state their period above their rows, and no figure wraps", async () => {
  await cluster.register({ identifier: "payments" }, { policy: { expiry: { never: true } } });
  await report("payments", successes(12_345));
  await report("payments", failures(1_155));
  await report("payments", { rejected: 1_234_567 });
  await open("/circuit?identifier=payments");
  for (const name of ["Replicas with failures", "Services"]) {
    const table = page.getByRole("table", { name });
    await table.getByRole("columnheader", { name: /^Unsuccessful \(since \d\d:\d\d\)$/ }).waitFor();
    const above = await table.evaluate((element) => element.previousElementSibling?.textContent);
    assert.match(above ?? "", /^Calls since \d\d:\d\d:00 UTC \(.*\), also those before the incident began at /);
  }
  for (const path of ["/circuit?identifier=payments", "/incidents", "/clients", "/service?name=checkout"]) {
    await open(path);
    await page.getByRole("cell", { name: /1,155$/ }).first().waitFor();
    for (const width of WIDTHS) {
      await page.setViewportSize({ width, height: 800 });
      await keepPicture(page, `thousands-${path.split(/\W/)[1]}-${width}`);
      assert.deepEqual(await page.evaluate(wrappedFigures), [], `${path} at ${width}`);
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${path} fits into ${width}`);
    }
  }
  assert.doesNotMatch(await page.locator(".period").first().innerText(), /incident/, "a service has no summary");
});

test("a button that would do nothing to the calls is disabled, and the page says why", async () => {
  await cluster.register({ identifier: "buttons" });
  await open("/circuit?identifier=buttons");
  await page.locator(".title .badge.healthy").waitFor();
  await page.getByRole("button", { name: "Stop all calls...", disabled: false }).waitFor();
  assert.deepEqual(await disabled(), { "Allow calls...": "The circuit is closed already", "Allow calls and reset...": "The circuit has no failures to forget" });
  await command("buttons/failure");
  await page.getByRole("button", { name: "Allow calls and reset...", disabled: false }).waitFor();

  await command("buttons/open", { expiry: { ms: 3_600_000 } });
  await page.getByRole("button", { name: "Keep calls stopped...", disabled: false }).waitFor();
  assert.deepEqual(await disabled(), {});

  await command("buttons/mode", { mode: "forced_closed" });
  await page.getByRole("button", { name: "End the mode...", disabled: false }).waitFor();
  const reason = 'The mode "forced closed" decides about calls. End it first';
  assert.deepEqual(await disabled(), { "Allow calls...": reason, "Allow calls and reset...": reason });
  // Otherwise the end of the mode would stop all calls.
  await page.getByRole("button", { name: "Reset underneath the mode..." }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Reset" }).click();
  await page.locator(".meaning", { hasText: "By its policy, the circuit is closed" }).waitFor();
});

test("a trial on an adaptive circuit is one that the node accepts", async () => {
  await cluster.register({ identifier: "adaptive" }, { policy: { adaptive: true } });
  await open("/circuit?identifier=adaptive");
  await page.getByRole("button", { name: "Try another policy..." }).click();
  await page.getByRole("button", { name: "Try the policy" }).click();
  await page.getByText("The circuit stays closed.").waitFor();
});

test("without a majority nothing can be changed, and charts mark that time", async (t) => {
  const signal = (/** @type {NodeJS.Signals} */ name) => cluster.nodes.slice(1).forEach((node) => node.process?.kill(name));
  t.after(() => signal("SIGCONT"));
  for (const identifier of ["steady", "silent"]) await cluster.register({ identifier });
  await open("/circuit?identifier=steady");
  await report("steady", successes(100));
  await page.locator(".plot .succeeded").waitFor();
  signal("SIGSTOP");
  const inside = new Date(Date.now() + 4_000).toISOString();
  await page.getByText("Disabled: This node is not in contact with a majority.").waitFor();
  await page.locator(".key.stall", { hasText: /stalled for (\d\d s|\d+ min)/ }).waitFor();
  await page.locator(".chart .stalls .stall").last().waitFor();
  await keepPicture(page, "stall-lasts");
  await checkAccessibility(page, "main");

  // In a single step of 5 seconds, these calls would be 10,000 a second.
  const late = report("steady", successes(50_000));
  signal("SIGCONT");
  await late;
  await page.getByRole("button", { name: "Stop all calls...", disabled: false }).waitFor();
  // A new visitor has not seen the stall.
  await page.goto("about:blank");
  await open("/circuit?identifier=silent");
  await traffic().getByText("Not known, because of a stall of the cluster").waitFor();
  await open("/circuit?identifier=steady");
  await traffic().filter({ hasNotText: "Loading" }).waitFor();
  await page.locator(".chart .stalls .stall").last().waitFor();
  const top = await page.locator(".chart .scale span").first().innerText();
  assert.ok(Number(top.replaceAll(",", "")) < 10_000, top);
  await keepPicture(page, "stall-ended");

  await open("/?search=steady");
  await page.locator(".spark .stall").last().waitFor();
  await open(`/circuit?identifier=steady&at=${inside}`);
  await page.locator(".summary dd", { hasText: /^Stalled from / }).waitFor();
  await page.locator(".chart .stalls .stall").last().waitFor();
});
