// What people do with the dashboard, in a real browser with three real nodes.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { rm, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { join } from "node:path";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { checkAccessibility, closeContext, keepPicture, startBrowser } from "./browser.js";
import { binary, Cluster, PATIENCE_MS } from "./cluster.js";

/** @typedef {import("playwright-core").Page} Page */

const run = promisify(execFile);
const MARKUP = `<img src=x onerror="document.title='broken'">'"&amp;`;

/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").BrowserContext} */
let context;
/** @type {string[]} */
let problems = [];

before(async () => {
  // With the name of `brama dev`, the page of a circuit has a command that reports failures.
  const flags = ["--set", "cluster.name=dev"];
  [cluster, browser] = await Promise.all([Cluster.start(() => ({ flags })), startBrowser()]);
  // The tests kill only the other nodes.
  await brama("cluster", "transfer-leader", "2");
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

beforeEach(async () => {
  problems = [];
  context = await browser.newContext({ viewport: { width: 1280, height: 800 } });
  context.setDefaultTimeout(PATIENCE_MS);
});

afterEach(async () => {
  await closeContext(context);
  assert.deepEqual(problems, [], "the browser reports no errors");
});

/** Runs a command on the first node. @param {string[]} words */
const brama = (...words) => run(binary(), [...words, "--timeout=30s", "--endpoints", new URL(cluster.nodes[0].url).host]);

/**
 * Opens a page of a node.
 * @param {string} path
 * @param {number} [node] The index of the node.
 */
async function open(path, node = 0) {
  const page = await context.newPage();
  page.on("pageerror", (error) => problems.push(String(error)));
  await page.goto(cluster.nodes[node].url + path);
  return page;
}

/**
 * The URL of the page of a circuit.
 * @param {{ scope?: string, identifier: string }} name
 */
const pageOf = (name) => `/circuit?${new URLSearchParams(name)}`;

/**
 * Clicks a button of a circuit, fills the dialog and sends it.
 * @param {Page} page
 * @param {string} button
 * @param {Record<string, string>} fields
 */
async function act(page, button, fields) {
  await page.getByRole("button", { name: button }).click();
  const dialog = page.getByRole("dialog");
  // The page shows a dialog one frame after the click, and `count` does not wait.
  await dialog.waitFor();
  const folded = dialog.locator("details:not([open]) summary");
  while ((await folded.count()) > 0) await folded.first().click();
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label).fill(value);
  await dialog.locator("button.primary").click();
  await dialog.waitFor({ state: "detached" });
}

/** The condition that the page of a circuit shows. @param {Page} page @param {string} condition */
const shows = (page, condition) => page.locator(".title .badge", { hasText: new RegExp(`^${condition}$`) }).waitFor();

test("a new user registers a circuit and opens it with the command on the page", async () => {
  const page = await open("/");
  await page.getByRole("heading", { name: "No circuit is registered yet" }).waitFor();
  await keepPicture(page, "welcome");
  await act(page, "Register a circuit", {});
  await shows(page, "Healthy");
  await keepPicture(page, "registered");
  const command = await page.locator("pre").innerText();
  const { stdout } = await run("sh", ["-c", command]);
  assert.equal(JSON.parse(stdout).items[0].state, "open");
  await shows(page, "Down");
  await page.getByText("Opened: 3 failures in a row").waitFor();
  await keepPicture(page, "opened");
});

test("every action has a reason and changes the circuit", async () => {
  const name = { scope: "shop", identifier: "stock/eu & more" };
  await cluster.register(name);
  const path = `/v1/circuits/${encodeURIComponent(name.identifier)}`;
  await cluster.request("PATCH", `${path}/policy?scope=shop`, { policy: { max_attempts: 7 } });
  const status = async () => (await cluster.request("GET", `${path}?scope=shop`)).circuit;
  const page = await open(pageOf(name));
  await shows(page, "Healthy");

  await act(page, "Stop all calls...", { "End after": "1h 30m", Reason: "maintenance" });
  await shows(page, "Forced");
  await page.getByText("no call passes for 1 h").waitFor();
  const { mode } = await status();
  assert.equal(mode.reason, "maintenance");
  assert.equal(Date.parse(mode.ends_at) - Date.parse(mode.set_at), 90 * 60_000);

  await cluster.request("POST", `${path}/mode?scope=shop`, { mode: "normal" });
  await cluster.request("POST", `${path}/failure?scope=shop`, {});
  await shows(page, "Failing");
  await page.getByText("1 of 7").waitFor();
  await act(page, "Stop all calls...", {});
  await page.getByText("until somebody ends the mode").waitFor();
  await act(page, "Allow calls...", { Reason: "it works again" });
  await shows(page, "Healthy");
  assert.equal((await status()).failure_count, 1, "closing keeps the failures");
  await act(page, "Allow calls and reset...", { Reason: "start again" });
  await page.getByText("0 of 7").waitFor();
  assert.equal((await status()).last_reason, "start again");

  await act(page, "Change policy...", {
    "Failures in a row that open the circuit": "",
    "How long the circuit stays open": "12s",
    "Share of failed calls that opens the circuit": "12.5%",
    "Window of calls for rates": "50 calls",
    "Rules for error classes": "404=ignored, timeout=2",
    "Your name": "Alice",
  });
  await page.getByRole("row", { name: "expiry How long the circuit stays open 12s this circuit, by hand" }).waitFor();
  await page.getByRole("row", { name: "Rules for error classes 404=ignored, timeout=2 this circuit" }).waitFor();
  await page.getByText("Policy changed by Alice").waitFor();
  const { policy } = await status();
  assert.deepEqual([policy.max_attempts, policy.expiry], [5, { ms: 12_000 }]);
  assert.deepEqual([policy.failure_rate_threshold, policy.window], [0.125, { calls: 50 }]);
  assert.deepEqual(policy.classes, { 404: { ignored: true }, timeout: { max_attempts: 2 } });

  // A dialog stays open if the node refuses the change, or if the text is not valid.
  await page.getByRole("button", { name: "Change policy..." }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("How long the circuit stays open").fill("soon");
  await dialog.locator("button.primary").click();
  await dialog.getByText('"soon" is not a time').waitFor();
  await dialog.getByLabel("How long the circuit stays open").fill("900d");
  await dialog.locator("button.primary").click();
  await dialog.getByText("How long the circuit stays open: it is 900d").waitFor();
  await keepPicture(page, "refused");
  await page.keyboard.press("Escape");
  await dialog.waitFor({ state: "detached" });

  await act(page, "Remove circuit...", { Reason: "moved" });
  await page.getByRole("heading", { name: "Circuits" }).waitFor();
  await assert.rejects(status(), /CIRCUIT_NOT_FOUND/);
});

test("the page shows the history, and tries policies on it", async () => {
  const name = { scope: "past", identifier: "a/b" };
  await cluster.register(name, { policy: { max_attempts: 3, expiry: { ms: 500 } } });
  const path = `/v1/circuits/${encodeURIComponent(name.identifier)}/failure?scope=past`;
  for (let i = 0; i < 3; i += 1) await cluster.request("POST", path, { reason: MARKUP });
  const page = await open(pageOf(name));
  await page.getByText("3 calls, 3 failed, opened 1 time").waitFor();
  const history = page.waitForResponse(/history.*since_ms=3600000/);
  await page.getByLabel("Last").selectOption("hour");
  await history;
  await page.getByText("3 calls, 3 failed, opened 1 time").waitFor();
  await keepPicture(page, "history");
  await page.getByRole("button", { name: "Try another policy..." }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Failures in a row that open the circuit").fill("2");
  await dialog.locator("button.primary").click();
  await dialog.getByText("The circuit opens 1 time.").waitFor();
  await dialog.getByText("It really opened.").waitFor();
  await keepPicture(page, "try-policy");
  // Another answer replaces the first one.
  await dialog.getByLabel("Failures in a row that open the circuit").fill("off");
  await dialog.locator("button.primary").click();
  await dialog.getByText("The circuit stays closed.").waitFor();
  await page.keyboard.press("Escape");
  await dialog.waitFor({ state: "detached" });
});

test("the policy of all circuits can be changed", async () => {
  await cluster.register({ identifier: "inherits" });
  const page = await open("/cluster");
  await act(page, "Change policy...", { "How long the circuit stays open": "45s" });
  await page.getByRole("row", { name: "How long the circuit stays open 45s" }).waitFor();
  const circuit = await open(pageOf({ identifier: "inherits" }), 2);
  await circuit.getByRole("row", { name: "How long the circuit stays open 45s all circuits" }).waitFor();
  await act(page, "Change policy...", { "How long the circuit stays open": "" });
  await circuit.getByRole("row", { name: "How long the circuit stays open 1m built-in" }).waitFor();
});

test("a mode decides until somebody ends it", async () => {
  const name = { identifier: "forced" };
  await cluster.register(name, { policy: { max_attempts: 1, expiry: { never: true } } });
  const page = await open(pageOf(name));
  await shows(page, "Healthy");
  await page.getByRole("button", { name: "Force a mode..." }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("button", { name: "Stop all calls" }).waitFor();
  await dialog.getByRole("combobox").selectOption("forced_closed");
  await dialog.getByRole("button", { name: "Allow all calls" }).waitFor();
  await dialog.getByRole("button", { name: "Cancel" }).click();
  await dialog.waitFor({ state: "detached" });
  await act(page, "Force a mode...", { "End after": "2h", Reason: "maintenance", "Your name": "Alice" });
  await shows(page, "Forced");
  await page.getByText(/Forced open: no call passes for .*, until .*\. By its policy, the circuit is closed\./).waitFor();
  await page.getByText(/Forced open until .* by Alice/).waitFor();
  await cluster.request("POST", "/v1/circuits/forced/failure", { reason: "refused" });
  await page.getByText("Without the mode: Opened: 1 failure in a row").waitFor();
  await page.getByText("By its policy, the circuit is open").waitFor();
  await keepPicture(page, "forced");
  const list = await open("/?search=forced");
  await list.getByText("forced open for ").waitFor();
  await list.getByRole("button", { name: "End the mode... forced" }).click();
  await list.getByText("It is open then.").waitFor();
  await list.keyboard.press("Escape");
  await act(page, "End the mode...", { Reason: "it is over" });
  await page.getByText("It stays open until somebody closes it").waitFor();
  assert.equal((await cluster.request("GET", "/v1/circuits/forced")).circuit.mode, undefined);
});

test("several circuits change together, after the dialog has listed them", async () => {
  for (let i = 1; i <= 12; i += 1) {
    const name = { scope: "bulk *", identifier: `b${String(i).padStart(2, "0")}` };
    await cluster.register(name, { metadata: { team: i % 2 ? "pay" : "web" } });
  }
  await cluster.request("POST", `/v1/circuits/b03/open?${new URLSearchParams({ scope: "bulk *" })}`, {});
  const page = await open(`/?${new URLSearchParams({ scope: "bulk *" })}`);
  await page.getByRole("button", { name: "Change several..." }).click();
  const dialog = page.getByRole("dialog");
  const finds = (/** @type {string} */ text) => dialog.getByText(text).waitFor();
  await finds("12 circuits would change:");
  await dialog.getByLabel("Change", { exact: true }).selectOption("close");
  await finds("1 circuit would change:");
  await finds("11 more circuits match, and need no change.");
  await dialog.getByLabel("Names").fill("x*");
  await finds("No circuit matches.");
  await dialog.getByLabel("Names").press("Enter");
  assert.ok(await dialog.isVisible(), "there is nothing to send");
  await dialog.getByLabel("Names").fill("b0*");
  await dialog.getByLabel("Metadata").fill("team=p*");
  await dialog.getByLabel("Change", { exact: true }).selectOption("forced_open");
  await dialog.getByLabel("End after").fill("soon");
  await finds('"soon" is not a time');
  await dialog.getByLabel("End after").fill("30m");
  await finds("5 circuits would change:");
  await keepPicture(page, "bulk");
  await dialog.getByLabel("Reason").fill("maintenance");
  await dialog.getByRole("button", { name: "Stop all calls of 5 circuits" }).click();
  await page.getByText("5 circuits changed.").waitFor();
  const { circuits } = await cluster.request("GET", "/v1/circuits?selector.modes=forced_open");
  assert.deepEqual(circuits.map((/** @type {any} */ { name }) => name.identifier), ["b01", "b03", "b05", "b07", "b09"]);
  await page.getByRole("button", { name: "Forced 5" }).click();
  await page.getByRole("button", { name: "Change several..." }).click();
  await dialog.getByLabel("Change", { exact: true }).selectOption("forced_closed");
  await finds("5 circuits would change:");
  await page.keyboard.press("Escape");
  await page.getByRole("button", { name: "Forced 5" }).click();

  // Options of a policy, and where they come from.
  await cluster.request("PUT", "/v1/profiles/strict", { policy: { max_attempts: 2 }, bindings: [{ scope: "bulk*" }] });
  await page.getByRole("button", { name: "Change several..." }).click();
  await dialog.getByLabel("Change", { exact: true }).selectOption("configure");
  await dialog.getByLabel("How long the circuit stays open").fill("33s");
  await dialog.getByText("Under a limit").click();
  await dialog.getByLabel("Services to deprioritize").fill('reindex, "a,b"');
  await dialog.getByRole("button", { name: "Change the policy of 12 circuits" }).click();
  await page.getByText("12 circuits changed.").waitFor();
  await page.getByRole("link", { name: "b12" }).click();
  await page.getByRole("row", { name: "How long the circuit stays open 33s this circuit" }).waitFor();
  await page.getByRole("row", { name: 'Services to deprioritize "a,b", reindex this circuit' }).waitFor();
  await page.getByRole("row", { name: "Failures in a row that open the circuit 2 profile strict" }).waitFor();
  const nodes = await open("/cluster");
  await nodes.getByRole("row", { name: /strict scope bulk\*/ }).waitFor();
  await cluster.request("DELETE", "/v1/profiles/strict");
});

test("names, reasons and metadata appear as text", async () => {
  const name = { scope: MARKUP, identifier: `${MARKUP}\u200b  end ` };
  await cluster.register(name, { metadata: { [MARKUP]: MARKUP }, policy: { max_attempts: 1 } });
  const path = `/v1/circuits/${encodeURIComponent(name.identifier)}/failure?${new URLSearchParams({ scope: MARKUP })}`;
  await cluster.request("POST", path, { reason: MARKUP });
  const list = await open("/?search=onerror");
  const row = list.getByRole("row", { name: "Down" });
  // An invisible character and spaces at the end are shown.
  assert.equal(await row.getByRole("link").innerText(), `${MARKUP} / ${MARKUP}\\u{200b}  end\\u{20}`);
  assert.equal(await row.locator(".reason").innerText(), MARKUP);
  await keepPicture(list, "markup");
  await row.getByRole("link").click();
  await shows(list, "Down");
  // The cause and the metadata.
  await list.locator(".columns dd", { hasText: "onerror" }).nth(1).waitFor();
  await list.locator(".summary dd", { hasText: MARKUP }).waitFor();
  await list.locator(".events .reason", { hasText: "onerror" }).first().waitFor();
  await keepPicture(list, "markup-circuit");
  await list.getByRole("button", { name: "Allow calls..." }).click();
  await list.getByRole("dialog").getByText("onerror").first().waitFor();
  assert.equal(await list.locator("img").count(), 0);
  assert.notEqual(await list.title(), "broken");
});

test("unhealthy circuits come first, and filters find the others", async () => {
  for (const identifier of ["filter a", "filter b", "filter c"]) await cluster.register({ scope: "filters", identifier });
  await cluster.request("POST", "/v1/circuits/filter%20c/open?scope=filters", { reason: "by a test" });
  const page = await open("/");
  const names = () => page.locator(".body .name").allInnerTexts();
  await page.getByRole("searchbox").waitFor();
  await page.keyboard.press("/");
  await page.keyboard.type("FILTER");
  await page.getByRole("link", { name: "payment_api" }).waitFor({ state: "detached" });
  assert.deepEqual(await names(), ["filters / filter c", "filters / filter a", "filters / filter b"]);
  await page.getByRole("button", { name: "Healthy 2" }).click();
  await page.getByRole("link", { name: "filter c" }).waitFor({ state: "detached" });
  assert.deepEqual(await names(), ["filters / filter a", "filters / filter b"]);
  // The URL has the filters, so that the page can be sent to others.
  const other = await open(new URL(page.url()).search);
  await other.getByRole("link", { name: "filter b" }).waitFor();
  assert.deepEqual(await other.locator(".body .name").allInnerTexts(), await names());
  await page.getByRole("searchbox").fill("");
  await page.getByLabel("Scope", { exact: true }).selectOption("filters");
  await page.getByRole("button", { name: "Healthy 2" }).click();
  await page.getByRole("link", { name: "filter c" }).waitFor();
  assert.equal((await names()).length, 3);
  // A link can also select by state.
  await other.goto(`${cluster.nodes[0].url}/?scope=filters&state=open&state=half_open`);
  await other.getByText("This link selects circuits that are open or half-open.").waitFor();
  assert.deepEqual(await other.locator(".body .name").allInnerTexts(), ["filters / filter c"]);
});

test("the keyboard is enough", async () => {
  for (const identifier of ["keys 1", "keys 2"]) {
    await cluster.register({ identifier });
    await brama("open", identifier, "--expiry", "never");
  }
  const page = await open("/?search=keys");
  await page.getByRole("link", { name: "keys 2" }).waitFor();
  await page.getByRole("link", { name: "keys 1" }).focus();
  await page.keyboard.press("ArrowDown");
  assert.equal(await page.evaluate(() => document.activeElement?.textContent), "keys 2");
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  const dialog = page.getByRole("dialog", { name: "Allow calls to keys 2" });
  await dialog.waitFor();
  await dialog.getByLabel("Reason").focus();
  await page.keyboard.type("typed");
  await page.keyboard.press("Enter");
  await dialog.waitFor({ state: "detached" });
  assert.equal((await cluster.request("GET", "/v1/circuits/keys%202")).circuit.last_reason, "typed");
  await page.locator(".body .badge.healthy").waitFor();
  assert.equal(await page.evaluate(() => document.activeElement?.textContent), "keys 2", "the focus returns to the row");
});

test("a paused page does not change", async () => {
  await cluster.register({ identifier: "paused" });
  const page = await open("/?search=paused");
  const badge = page.locator(".body .badge");
  await badge.waitFor();
  await page.getByRole("button", { name: "Pause updates" }).click();
  await page.getByText("Paused at").waitFor();
  await cluster.request("POST", "/v1/circuits/paused/open", {});
  const other = await open("/?search=paused");
  await other.locator(".body .badge.down").waitFor();
  assert.equal(await badge.innerText(), "Healthy");
  await page.getByRole("button", { name: "Pause updates" }).click();
  await page.locator(".body .badge.down").waitFor();
});

test("the page shows what the command line shows", async () => {
  const page = await open("/");
  await page.setViewportSize({ width: 1280, height: 4_000 });
  await page.locator(".body .row").first().waitFor();
  const { stdout } = await brama("list", "--json");
  const circuits = stdout.trim().split("\n").map((line) => JSON.parse(line));
  // The other conditions can change by themselves.
  for (const condition of ["down", "forced"]) {
    const count = circuits.filter((circuit) => circuit.condition === condition).length;
    await page.getByRole("button", { name: `${condition} ${count}` }).waitFor();
  }
  const counters = (await page.locator(".filters .count").allInnerTexts()).map(Number);
  assert.equal(counters.reduce((sum, each) => sum + each), circuits.length);
  const links = await page.locator(".body .name a").evaluateAll((all) => all.map((link) => /** @type {HTMLAnchorElement} */ (link).search));
  const shown = links.map((link) => new URLSearchParams(link).get("identifier"));
  assert.deepEqual(shown.sort(), circuits.map(({ name }) => name.identifier).sort());
});

test("eight tabs share one stream", async () => {
  await cluster.register({ identifier: "tabs" });
  const subscribers = async () => (await cluster.request("GET", "/v1/cluster", undefined, 0)).subscribers;
  const pages = [];
  for (let i = 0; i < 8; i += 1) pages.push(await open("/?search=tabs"));
  await Promise.all(pages.map((page) => page.locator(".body .badge").waitFor()));
  assert.equal(await subscribers(), 1);
  await cluster.request("POST", "/v1/circuits/tabs/open", {});
  await Promise.all(pages.map((page) => page.locator(".body .badge.down").waitFor()));
  // The others go on when one is closed.
  await pages[0].close();
  await cluster.request("POST", "/v1/circuits/tabs/close", {});
  await pages[7].locator(".body .badge.healthy").waitFor();
});

test("the page says when its node is gone, and continues when it is back", async () => {
  const name = { identifier: "survivor" };
  await cluster.register(name);
  await cluster.request("POST", "/v1/circuits/survivor/mode", { mode: "metrics_only" });
  const [node, other] = cluster.nodes;
  const page = await open("/?search=survivor");
  await page.locator(".body .badge.forced").waitFor();
  const button = page.getByRole("button", { name: "End the mode... survivor" });
  await button.click();
  await cluster.kill(node);
  await page.getByRole("dialog").getByText("This node does not answer").waitFor();
  await page.getByRole("dialog").getByRole("button", { name: "End the mode", disabled: true }).waitFor();
  await page.keyboard.press("Escape");
  await page.getByText(/Connection lost\. Last update at/).waitFor();
  const link = page.getByRole("link", { name: new URL(other.url).host });
  assert.equal(await link.getAttribute("href"), `${other.url}/?search=survivor`);
  await keepPicture(page, "connection-lost");
  assert.deepEqual([await button.isDisabled(), await button.getAttribute("title")], [true, "This node does not answer"]);
  await cluster.request("POST", "/v1/circuits/survivor/mode", { mode: "normal" });
  await cluster.request("POST", "/v1/circuits/survivor/open", { reason: "meanwhile" });
  cluster.begin(node);
  await page.locator(".body .badge.down").waitFor();
  await page.getByText("meanwhile", { exact: true }).waitFor();
  await page.getByText("Connection lost").waitFor({ state: "detached" });
  await cluster.ready(node);
});

test("the page of the cluster shows all nodes", async () => {
  const page = await open("/cluster");
  await page.getByText(/Node \d is the leader/).waitFor();
  assert.equal(await page.locator(".nodes tbody tr").count(), 3);
  assert.equal(await page.getByRole("row", { name: /ok, .* free/ }).count(), 3);
  await keepPicture(page, "cluster");
  await cluster.kill(cluster.nodes[2]);
  await page.getByText("the node cannot be reached").waitFor();
  cluster.begin(cluster.nodes[2]);
  await cluster.ready(cluster.nodes[2]);
  await page.getByText("the node cannot be reached").waitFor({ state: "detached" });
});

test("each page warns of webhooks and backups that fail", async (t) => {
  const node = cluster.nodes[2];
  const folder = join(cluster.folder, "backups");
  const receiver = createServer((_, response) => response.writeHead(500).end());
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (receiver.address());
  const restart = async (/** @type {string[]} */ command) => {
    await cluster.kill(node);
    node.command = command;
    cluster.begin(node);
    await cluster.ready(node);
  };
  const usual = node.command;
  t.after(async () => {
    receiver.close();
    for (const name of ["pager", "chat"]) await brama("webhook", "remove", name);
    await restart(usual);
  });
  await restart([...usual, "--set", `backup.dir=${folder}`, "--set", "backup.every=1s"]);
  // A file takes the place of the folder, unless the node has just created the folder again.
  do await rm(folder, { recursive: true, force: true, maxRetries: 10 });
  while (await writeFile(folder, "").then(() => false, () => true));
  for (const name of ["pager", "chat"]) await brama("webhook", "add", name, `http://127.0.0.1:${port}/`);
  await brama("webhook", "pause", "chat");
  await cluster.register({ identifier: "warned" });
  await cluster.request("POST", "/v1/circuits/warned/open", {});

  context.setDefaultTimeout(60_000);
  const page = await open("/cluster");
  const summaries = ["Webhook pager fails", "Webhook chat is paused", "Backups of node 3 fail"];
  for (const summary of summaries) await page.locator("main .warning", { hasText: summary }).waitFor();
  await page.locator("main .warning", { hasText: "500" }).waitFor();
  await keepPicture(page, "problems-cluster");
  await page.close();
  const list = await open("/");
  for (const summary of summaries) await list.locator(".warning", { hasText: summary }).waitFor();
  assert.match(await list.title(), /\d warnings\) Brama$/);
  await list.setViewportSize({ width: 390, height: 844 });
  await keepPicture(list, "problems-list");
  await checkAccessibility(list);
});

test("a change on one node appears on the page of another at once", async () => {
  await cluster.register({ identifier: "fast" }, { policy: { expiry: { never: true } } });
  const page = await open("/?search=fast", 2);
  await page.locator(".body .badge.healthy").waitFor();
  // The clock of the page is the clock of this test.
  await page.evaluate(() => {
    const times = /** @type {any} */ (globalThis).times = /** @type {number[]} */ ([]);
    const note = () => times.push(Date.now());
    const badge = /** @type {Element} */ (document.querySelector(".body .badge"));
    new MutationObserver(note).observe(badge, { attributeFilter: ["class"] });
  });
  const delays = [];
  for (let i = 0; i < 100; i += 1) {
    await cluster.request("POST", `/v1/circuits/fast/${i % 2 ? "close" : "open"}`, {});
    const confirmed = Date.now();
    const shown = await page.waitForFunction((i) => /** @type {any} */ (globalThis).times[i], i, { polling: 5 });
    delays.push(Number(await shown.jsonValue()) - confirmed);
    await sleep(10);
  }
  delays.sort((a, b) => a - b);
  console.log(`shown after ${delays[50]} ms (median), ${delays[98]} ms (99 %)`);
  // A busy machine delays many changes, but a page that polls or waits for more delays all of them.
  assert.ok(delays[process.env.BRAMA_JUDGE_SPEED === "yes" ? 98 : 4] <= 100, `${delays}`);
});

test("dialogs and the nodes fit on a phone", async () => {
  await cluster.register({ identifier: "phone" });
  const page = await open(pageOf({ identifier: "phone" }));
  await page.setViewportSize({ width: 390, height: 844 });
  const fits = (/** @type {Element} */ element) => element.scrollWidth <= element.clientWidth && element.getBoundingClientRect().right <= innerWidth;
  for (const [link, button] of [["", "Force a mode..."], ["Circuits", "Change several..."]]) {
    if (link) await page.getByRole("link", { name: link }).click();
    await page.getByRole("button", { name: button }).click();
    assert.ok(await page.getByRole("dialog").evaluate(fits), button);
    await keepPicture(page, `phone-${button.split(/\W/)[0].toLowerCase()}`);
    await page.keyboard.press("Escape");
  }
  await page.getByRole("link", { name: "Cluster" }).click();
  assert.ok(await page.getByRole("table", { name: "Nodes" }).evaluate(fits));
});

test("axe finds nothing serious, also on a phone and in the dark", async () => {
  const name = { identifier: "accessible" };
  await cluster.register(name);
  await cluster.request("POST", "/v1/circuits/accessible/open", { reason: "for a test" });
  for (const [title, path] of [["circuits", "/"], ["circuit", pageOf(name)], ["cluster", "/cluster"]]) {
    const page = await open(path);
    await page.locator(".body .row, .events li, .nodes td").first().waitFor();
    for (const colorScheme of /** @type {const} */ (["light", "dark"])) {
      for (const width of [1280, 390]) {
        await page.emulateMedia({ colorScheme });
        await page.setViewportSize({ width, height: 800 });
        await keepPicture(page, `${title}-${colorScheme}-${width}`);
        assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${title} fits into ${width}`);
        await checkAccessibility(page);
        await page.getByRole("button", { name: /^(Allow calls|Change policy)\.\.\./ }).first().click();
        await page.getByRole("dialog").waitFor();
        // The rest of the page is inert now.
        await checkAccessibility(page, "dialog");
        await page.keyboard.press("Escape");
        await page.getByRole("dialog").waitFor({ state: "detached" });
      }
    }
    await page.close();
  }
});
