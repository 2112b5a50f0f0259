// A confirmed change is the change that was shown. A real browser, with three real nodes.

import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { checkAccessibility, keepPictures, startBrowser } from "./browser.js";
import { Cluster, PATIENCE_MS } from "./cluster.js";

/** @typedef {import("playwright-core").Page} Page */

/** Longer than a dialog waits after an input, and than a change takes. */
const SETTLED_MS = 1_000;

/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {Page} */
let page;
/** @type {import("playwright-core").Locator} */
let dialog;
/** @type {string[]} */
let problems = [];

before(async () => {
  [cluster, browser] = await Promise.all([Cluster.start(), startBrowser()]);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

beforeEach(async () => {
  problems = [];
  page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
  page.setDefaultTimeout(PATIENCE_MS);
  page.on("pageerror", (error) => problems.push(String(error)));
  dialog = page.getByRole("dialog");
});

afterEach(async () => {
  await page.close();
  assert.deepEqual(problems, [], "the browser reports no errors");
});

/** @param {string} path */
const visit = (path) => page.goto(cluster.nodes[0].url + path);
/** @param {string} name */
const click = (name) => page.getByRole("button", { name, exact: true }).click();
/** @param {string} text */
const notice = (text) => page.locator(".notice", { hasText: text }).waitFor();
/** @param {string} action */
const choose = (action) => dialog.getByLabel("Change", { exact: true }).selectOption(action);

/** @param {string} scope @param {string[]} identifiers @param {object} [more] */
async function register(scope, identifiers, more) {
  for (let i = 0; i < identifiers.length; i += 50) {
    await Promise.all(identifiers.slice(i, i + 50).map((identifier) => cluster.register({ scope, identifier }, more)));
  }
}

/** @param {string} scope @param {string} identifier @param {string} action @param {object} [body] */
const command = (scope, identifier, action, body = {}) =>
  cluster.request("POST", `/v1/circuits/${encodeURIComponent(identifier)}/${action}?scope=${scope}`, body);

/** The identifiers of the open circuits. @param {string} scope */
async function openIn(scope) {
  /** @type {string[]} */
  const found = [];
  let token = "";
  do {
    const list = await cluster.request("GET", `/v1/circuits?${new URLSearchParams({ scope, states: "open", page_size: "1000", page_token: token })}`);
    found.push(...list.circuits.map((/** @type {any} */ { name }) => name.identifier));
    token = list.next_page_token;
  } while (token !== "");
  return found;
}

/** Keeps the page's requests to a URL back. Returns the function that lets them go on. @param {RegExp} url */
async function hold(url) {
  let release = () => {};
  const released = new Promise((resolve) => (release = () => resolve(undefined)));
  await page.route(url, (route) => released.then(() => route.continue()));
  return release;
}

/** @param {number} count */
const numbered = (count) => Array.from({ length: count }, (_, i) => `c${String(i).padStart(4, "0")}`);

test("a change of many circuits does not wait for a silent node", async (t) => {
  // A bulk command asks all nodes who watches the circuits that the cleanup has removed.
  await register("silent", ["idle"]);
  await cluster.request("PATCH", "/v1/policy", { global: { inactive_threshold_ms: 1, cleanup_interval_ms: 10 } });
  while ((await cluster.request("GET", "/v1/circuits?scope=silent")).circuits.length > 0) await sleep(50);
  await cluster.request("PATCH", "/v1/policy", { clear: ["inactive_threshold", "cleanup_interval"] });
  await register("silent", numbered(20));
  await visit("/?scope=silent");
  await click("Change several...");
  await dialog.getByRole("button", { name: "Stop all calls of 20 circuits" }).waitFor();
  const { leader_id: leader } = await cluster.request("GET", "/v1/cluster");
  const silent = cluster.nodes[leader === 3 ? 1 : 2].process;
  silent?.kill("SIGSTOP");
  t.after(() => silent?.kill("SIGCONT"));
  /** @type {number[]} */
  const times = [];
  page.on("requestfinished", (request) => request.url().endsWith("/v1/bulk") && times.push(request.timing().responseEnd));
  await click("Stop all calls of 20 circuits");
  await notice("20 circuits changed.");
  // A node waits 2 s for another. A busy machine can delay some commands, but not all by that time.
  assert.ok(Math.min(...times) < 2_000, `${times}`);
});

test("circuits that begin to match after the preview stay unchanged", async () => {
  // As patterns, the first two names would match the next two.
  await register("late", ["a*", "b\\*", "ab", "b*", "by itself"], { policy: { max_attempts: 1, expiry: { never: true } } });
  for (const identifier of ["a*", "b\\*"]) await command("late", identifier, "open");
  await visit("/?scope=late");
  await click("Change several...");
  await dialog.getByLabel("Open", { exact: true }).check();
  await choose("close");
  await dialog.getByRole("button", { name: "Allow calls of 2 circuits" }).waitFor();
  for (const identifier of ["ab", "b*"]) await command("late", identifier, "open");
  await command("late", "by itself", "failure");
  await click("Allow calls of 2 circuits");
  await dialog.waitFor({ state: "detached" });
  assert.deepEqual(await openIn("late"), ["ab", "b*", "by itself"]);
  await notice("2 circuits changed.");
});

test("a circuit that no longer is as it was shown stays unchanged, and the page says so", async () => {
  await register("moved", ["forced", "removed", "same"]);
  await visit("/?scope=moved");
  await click("Change several...");
  await choose("forced_open");
  await dialog.getByRole("button", { name: "Stop all calls of 3 circuits" }).waitFor();
  await command("moved", "forced", "mode", { mode: "forced_closed" });
  await cluster.request("DELETE", "/v1/circuits/removed?scope=moved");
  await click("Stop all calls of 3 circuits");
  await dialog.waitFor({ state: "detached" });
  assert.deepEqual(await openIn("moved"), ["same"]);
  await notice("1 circuit changed. 2 circuits no longer matched the preview");
});

test("the dialog begins with the circuits of the list", async () => {
  await register("list", ["Pay_EU", "mail", "sick"]);
  await register("list", ["ledger"], { metadata: { team: "payments" } });
  await command("list", "sick", "failure");
  for (const [query, expected] of /** @type {[string, string[]][]} */ ([
    ["scope=list&search=pay", ["Pay_EU", "ledger"]],
    ["search=eu+list", ["Pay_EU"]],
    ["scope=list&condition=failing", ["sick"]],
    ["scope=list&state=shedding", []],
    ["scope=nowhere", []],
  ])) {
    await visit(`/?${query}`);
    await click("Change several...");
    await dialog.getByText(/would change|No circuit matches/).waitFor();
    assert.deepEqual(await dialog.locator(".circuit-name > bdi").allInnerTexts(), expected, query);
  }
  await visit("/?scope=list&search=pay");
  await click("Change several...");
  await dialog.getByText("2 circuits would change").waitFor();
  await keepPictures(page, "bulk-filter");
  await dialog.getByLabel('Only those of the list: "pay"').uncheck();
  await dialog.getByText("4 circuits would change").waitFor();
});

test("two presses of Enter change nothing", async () => {
  await register("enter", ["a", "b"]);
  for (const [path, button] of [["/?scope=enter", "Change several..."], ...["Stop all calls...", "Force a mode...", "Remove circuit..."].map((each) => ["/circuit?scope=enter&identifier=a", each])]) {
    await visit(path);
    await page.getByRole("button", { name: button }).press("Enter");
    await dialog.locator('button.primary[aria-disabled="false"]').waitFor();
    await page.keyboard.press("Enter");
    await sleep(SETTLED_MS);
    assert.deepEqual(await openIn("enter"), [], button);
    assert.ok(await dialog.isVisible(), button);
  }
  // Enter after a pattern is meant as a search. After a reason, it confirms.
  await visit("/?scope=enter");
  await click("Change several...");
  await dialog.getByLabel("Names").fill("a");
  await dialog.getByText("1 circuit would change").waitFor();
  await page.keyboard.press("Enter");
  await sleep(SETTLED_MS);
  assert.deepEqual(await openIn("enter"), []);
  await dialog.getByLabel("Reason").fill("on purpose");
  await page.keyboard.press("Enter");
  await notice("1 circuit changed.");
  assert.deepEqual(await openIn("enter"), ["a"]);
});

test("the dialog and the result say where a mode wins", async () => {
  await register("modes", ["plain", "passes", "stopped"]);
  await command("modes", "passes", "mode", { mode: "forced_closed" });
  await command("modes", "stopped", "mode", { mode: "forced_open" });
  await visit("/?scope=modes");
  await click("Change several...");
  await choose("open");
  await dialog.getByText("The mode of 1 circuit wins, so its calls still pass.").waitFor();
  await page.setViewportSize({ width: 400, height: 740 });
  for (const part of [dialog.getByText("wins"), dialog.locator("button.primary")]) {
    const isOnTop = await part.evaluate((element) => {
      const { x, y, width, height } = element.getBoundingClientRect();
      return [1, height - 1].every((down) => document.elementFromPoint(x + width / 2, y + down) === element);
    });
    assert.ok(isOnTop, "a phone shows the note and the button without scrolling");
  }
  await keepPictures(page, "bulk-mode");
  await checkAccessibility(page, "dialog");
  await click("Open 3 circuits");
  await notice("3 circuits changed. The mode of 1 circuit wins, so its calls still pass.");
  await keepPictures(page, "bulk-mode-result");
  await click("Dismiss");

  await click("Change several...");
  await choose("close");
  await dialog.getByText("The mode of 1 circuit wins, so its calls stay stopped.").waitFor();
  await choose("metrics_only");
  await dialog.getByRole("button", { name: "Allow all calls of 3 circuits" }).waitFor();
  assert.doesNotMatch(await dialog.innerText(), /wins/);
});

test("a change of one circuit says that a mode wins which was set meanwhile", async () => {
  await register("meanwhile", ["a"]);
  await command("meanwhile", "a", "open");
  await visit("/circuit?scope=meanwhile&identifier=a");
  await click("Allow calls...");
  await command("meanwhile", "a", "mode", { mode: "forced_open" });
  await click("Allow calls");
  await notice('is closed underneath its mode. The mode "forced open" still decides about calls.');
});

test("a late answer is reported, and leaves the next dialog alone", async () => {
  await register("slow", ["a"]);
  await visit("/circuit?scope=slow&identifier=a");
  for (const [url, opener, button, expiry, result] of /** @type {[RegExp, ...string[]][]} */ ([
    [/\/mode\?/, "Stop all calls...", "Stop all calls", "900d", "Stop all calls to slow / a: duration"],
    [/\/mode\?/, "Stop all calls...", "Stop all calls", "1h", "Calls to slow / a are stopped until"],
    [/reason=gone/, "Remove circuit...", "Remove the circuit", "", "slow / a is removed."],
  ])) {
    const release = await hold(url);
    await click(opener);
    await dialog.getByLabel(expiry ? "End after" : "Reason").fill(expiry || "gone");
    await Promise.all([page.waitForRequest(url), click(button)]);
    await click("Cancel");
    await notice("The change was sent already.");
    await keepPictures(page, "sent-already");
    await click("Force a mode...");
    await dialog.getByLabel("Reason").fill("half a sentence");
    release();
    await notice(result);
    assert.equal(await page.getByText("sent already").count(), 0);
    assert.equal(await dialog.getByLabel("Reason").inputValue(), "half a sentence");
    assert.equal(new URL(page.url()).pathname, "/circuit");
    await click("Cancel");
    await dialog.waitFor({ state: "detached" });
    assert.equal(await page.getByText("sent already").count(), 0, "a dialog that has sent nothing closes without a notice");
  }
});

test("Cancel stops a change of many circuits, and the page says how far it got", async () => {
  await register("cancel", numbered(40));
  await visit("/?scope=cancel");
  const release = await hold(/\/v1\/bulk$/);
  await click("Change several...");
  await Promise.all([page.waitForRequest(/\/v1\/bulk$/), click("Stop all calls of 40 circuits")]);
  await keepPictures(page, "bulk-progress");
  await click("Cancel");
  await notice("The change was sent already.");
  release();
  await notice("16 circuits changed. 24 circuits did not change");
  assert.deepEqual(await openIn("cancel"), numbered(16));
});

test("a change of many circuits continues after errors, and changes each circuit once", async () => {
  await register("faults", numbered(20));
  await visit("/?scope=faults");
  const faults = new Set(["c0003", "c0018"]);
  await page.route(/\/v1\/bulk$/, async (route) => {
    const { identifier } = route.request().postDataJSON().selector;
    if (!faults.delete(identifier)) return route.continue();
    if (identifier === "c0018") return route.fulfill({ status: 503, json: { reason: "NO_ROOM", detail: "no room" } });
    // The command is applied, and its answer is lost.
    await route.fetch();
    await command("faults", identifier, "mode", { mode: "normal" });
    return route.abort();
  });
  await click("Change several...");
  await click("Stop all calls of 20 circuits");
  await dialog.getByText(/19 circuits changed.*Confirm again.*no room/).waitFor();
  await keepPictures(page, "bulk-error");
  await command("faults", "c0000", "mode", { mode: "normal" });
  await click("Stop all calls of 20 circuits");
  await notice("20 circuits changed.");
  assert.deepEqual(await openIn("faults"), numbered(20).filter((each) => !["c0000", "c0003"].includes(each)));
});

test("of thousands of circuits, all of the preview change, and no others", async (t) => {
  const all = numbered(2_103);
  const late = [all[50], all[1_500], all[2_102]];
  const shown = all.filter((each) => !late.includes(each));
  await register("many", shown, { policy: { expiry: { never: true } } });
  await visit("/?scope=many");
  await click("Change several...");
  await dialog.getByRole("button", { name: "Stop all calls of 2,100 circuits" }).waitFor();
  await dialog.getByText("and 2,000 more").waitFor();
  await register("many", late);
  const start = Date.now();
  await click("Stop all calls of 2,100 circuits");
  await dialog.waitFor({ state: "detached", timeout: 5 * PATIENCE_MS });
  t.diagnostic(`changed in ${Date.now() - start} ms`);
  assert.deepEqual(await openIn("many"), shown);
});
