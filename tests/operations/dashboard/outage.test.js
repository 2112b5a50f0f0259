// An operator looks at 40 circuits: one is down, one fails 28 % of its calls, and one fails from a
// single replica. The replicas use the protocol for clients over HTTP.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { checkAccessibility, keepPicture, startBrowser } from "./browser.js";
import { Cluster, PATIENCE_MS } from "./cluster.js";

const MARKUP = "<img src=x>";
const HEALTHY = Array.from({ length: 37 }, (_, i) => `api_${String(i).padStart(2, "0")}`);
/** By name, these would be the last ones. */
const POLICIES = {
  payments: { max_attempts: 3, expiry: { ms: 1_000 } },
  search: { max_attempts: 4_294_967_295, failure_rate_threshold: 0.4 },
  stock: { min_reporters: 2 },
};
const SCREENS = [{ width: 1280, height: 800 }, { width: 390, height: 844 }];
const ROUND_MS = 1_000;

/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").Page} */
let page;
/** @type {string[]} */
const problems = [];
const end = new AbortController();
/** @type {Promise<void>} */
let reporting;
let isPaymentsDown = true;

/** @param {string} identifier */
const nameOf = (identifier) => ({ scope: "shop", identifier });

class Replica {
  #session = { id: randomBytes(16).toString("hex"), sequence: 0 };
  /** @type {Promise<any>} */
  #last = Promise.resolve();

  /**
   * @param {string} service
   * @param {number} number From 1 to 3. It is also the id of its node.
   * @param {string[]} identifiers
   */
  constructor(service, number, identifiers) {
    this.client = { instance: this.#session.id, service, host: `${service}-${number}`, version: "test/1.0" };
    this.node = number - 1;
    this.identifiers = identifiers;
  }

  /**
   * Sends a request after the earlier ones, as a session requires.
   * @param {object} request
   */
  sync(request) {
    this.#last = this.#last.then(() => {
      if ("items" in request) this.#session.sequence += 1;
      const body = { client: this.client, session: this.#session, timeout_ms: 30_000, ...request };
      return cluster.request("POST", "/v1/client/sync", body, this.node);
    });
    return this.#last;
  }

  /** Reports the calls of a round. @param {boolean} isDown */
  report(isDown) {
    const calls = (/** @type {number} */ count, /** @type {string} */ outcome) => Array(count).fill(outcome);
    const items = this.identifiers.map((identifier) => {
      const name = nameOf(identifier);
      if (identifier === "payments" && isDown) return { name, summary: { rejected: 10 } };
      if (identifier === "search") {
        return { name, outcomes: [...calls(18, "success"), ...calls(7, "failure")], reason: "503 Service Unavailable" };
      }
      const isSick = identifier === "stock" && this.client.host === "checkout-2";
      return isSick ? { name, outcomes: calls(5, "failure"), reason: "no route to host" } : { name, outcomes: calls(10, "success") };
    });
    return this.sync({ items });
  }
}

const replicas = [1, 2, 3].flatMap((number) => [
  new Replica("checkout", number, ["payments", "stock", ...HEALTHY.slice(0, 5)]),
  new Replica("storefront", number, ["search", "stock", ...HEALTHY.filter((_, i) => i % 3 === number - 1)]),
]);
const [checkout] = replicas;

before(async () => {
  [cluster, browser] = await Promise.all([Cluster.start(), startBrowser()]);
  await Promise.all(HEALTHY.map((identifier) => cluster.register(nameOf(identifier))));
  await Promise.all(Object.entries(POLICIES).map(([identifier, policy]) => cluster.register(nameOf(identifier), { policy })));
  const round = (/** @type {boolean} */ isDown) => Promise.all(replicas.map((replica) => replica.report(isDown)));
  await round(false);
  await checkout.sync({ items: [{ name: nameOf("payments"), outcomes: Array(3).fill("failure"), reason: "connection refused" }] });
  await round(true);
  reporting = (async () => {
    while (await sleep(ROUND_MS, true, { signal: end.signal }).catch(() => false)) await round(isPaymentsDown);
  })();
  const context = await browser.newContext({ timezoneId: "Asia/Tokyo", locale: "en-US" });
  context.setDefaultTimeout(PATIENCE_MS);
  page = await context.newPage();
  page.on("pageerror", (error) => problems.push(String(error)));
});

after(async () => {
  end.abort();
  await Promise.allSettled([reporting]);
  await browser?.close();
  await cluster?.stop();
  assert.deepEqual(problems, [], "the browser reports no errors");
});

/** @param {string} identifier */
const row = (identifier) => page.locator(".body .row", { has: page.getByRole("link", { name: `shop / ${identifier}` }) });

/** A line of the summary of a circuit. @param {string} label @param {string | RegExp} text */
const says = (label, text) => page.locator(".summary div", { hasText: label }).locator("dd", { hasText: text }).waitFor();

/** @param {string} title */
const titleIs = (title) => page.waitForFunction((title) => document.title === title, title);

/** The rows of a table. @param {string} name */
const rows = (name) => page.getByRole("table", { name }).locator("tbody tr");

/** The time of day as the page shows it. @param {string} time */
const inTokyo = (time) => `${new Date(Date.parse(time) + 9 * 3_600_000).toISOString().slice(11, 19)} GMT+9`;

/**
 * Checks on each screen that these are visible without scrolling, and keeps pictures.
 * @param {string} title
 * @param {import("playwright-core").Locator[]} parts
 */
async function onFirstScreen(title, parts) {
  for (const [i, screen] of SCREENS.entries()) {
    await page.setViewportSize(screen);
    for (const part of parts) {
      const box = await part.boundingBox();
      assert.ok(box && box.y + box.height <= screen.height && box.x + box.width <= screen.width, `${part} at ${screen.width}`);
    }
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${title} fits into ${screen.width}`);
    for (const [j, colorScheme] of /** @type {const} */ (["light", "dark"]).entries()) {
      await page.emulateMedia({ colorScheme });
      await keepPicture(page, `outage-${title}-${colorScheme}-${screen.width}`);
      // Each layout and each scheme once, because this takes time.
      if (i === j && ["list", "stock", "service", "incidents"].includes(title)) await checkAccessibility(page);
    }
  }
}

/** Goes from the list to a circuit. @param {string} identifier */
async function click(identifier) {
  await page.getByRole("link", { name: "Circuits" }).click();
  await row(identifier).getByRole("link").click();
}

test("the first screen shows all three", async () => {
  await page.goto(cluster.nodes[0].url);
  await row("search").locator(".share", { hasText: "28 %" }).waitFor();
  await row("stock").locator(".badge.failing").waitFor();
  await row("payments").getByText("connection refused").waitFor();
  const names = await page.locator(".body .name").allInnerTexts();
  assert.deepEqual(names.slice(0, 4), ["payments", "search", "stock", "api_00"].map((name) => `shop / ${name}`));
  await row("payments").locator(".share .problem", { hasText: "100 %" }).waitFor();
  await page.getByRole("button", { name: "Failing 2" }).waitFor();
  assert.ok(Number(await row("api_00").locator(".calls").innerText()) > 0);
  await row("payments").locator(".calls small", { hasText: /^[\d.]+ rejected$/ }).waitFor();
  assert.equal(await row("api_00").getByRole("button").count(), 0, "a healthy circuit needs no action");
  assert.deepEqual(await row("api_00").locator(".share, .since, .reason").allInnerTexts().then((texts) => texts.map((text) => text.trim())), ["", "", "0 %"]);
  assert.match((await row("search").locator(".spark .failed").getAttribute("d")) ?? "", /^M/);
  await onFirstScreen("list", ["payments", "search", "stock"].map(row));
  const box = await row("payments").boundingBox();
  assert.ok(box && box.y < 844 / 4, "the controls take at most a quarter of a phone");
});

test("one click shows since when a circuit is down, why, and from which hosts", async () => {
  const status = async () => (await cluster.request("GET", "/v1/circuits/payments?scope=shop")).circuit;
  const { started_at: start } = (await status()).incident;
  // A failed probe opens the circuit again. This time it stays open.
  await row("payments").getByText("half-open, probes pass").waitFor();
  await cluster.request("PATCH", "/v1/circuits/payments/policy?scope=shop", { policy: { expiry: { ms: 3_600_000 } } });
  const prober = replicas[4];
  const { permits: [{ answer }] } = await prober.sync({ acquire: [{ name: nameOf("payments") }] });
  const probe = { name: nameOf("payments"), generation: answer.generation, permit_id: answer.permit_id };
  await prober.sync({ items: [{ ...probe, outcomes: ["failure"], reason: "the probe timed out" }] });
  await row("payments").getByText(/^next probe in /).waitFor();
  assert.ok(Date.parse((await status()).opened_at) >= Date.parse(start) + 1_000);
  assert.equal(await row("payments").locator(".since small").textContent(), inTokyo(start));

  await click("payments");
  await says("Incident since", inTokyo(start));
  await says("Why", "3 failures in a row: connection refused");
  await says("Failures from", "2 of 3 replicas: checkout-1, checkout-3");
  await says("So far", /^4 calls failed, [1-9][\d,]* rejected$/);
  await page.locator(".plot .rejected").first().waitFor();
  await page.getByText("Times in GMT+9").waitFor();
  assert.equal(await page.getByLabel("Last").inputValue(), "300000", "the range fits the incident");
  await titleIs("(1 down, 2 failing) payments - Brama");
  assert.equal(await page.getByText("with curl").count(), 0, "only brama dev offers to report failures");
  await onFirstScreen("payments", [page.locator(".summary"), page.locator(".chart")]);
});

test("one click shows the same for the circuits that are still closed", async () => {
  await click("search");
  await says("Failing since", /^\d\d:\d\d:\d\d GMT\+9|^\w+ \d+, /);
  await says("Why", "503 Service Unavailable");
  await says("Traffic", "28 % failed");
  await says("Failures from", /^3 of 3 replicas: (storefront-\d(, |$)){3}/);
  await onFirstScreen("search", [page.locator(".summary"), page.locator(".chart")]);

  await click("stock");
  await says("Why", "no route to host");
  await says("Failures from", "1 of 6 replicas: checkout-2 (suspended)");
  await says("Failing since", "GMT+9");
  await page.locator(".events").getByText("checkout-2 (checkout): Suspended for").first().waitFor();
  await onFirstScreen("stock", [page.locator(".summary"), page.locator(".chart")]);
});

test("a service shows its dependencies, and the fleet its clients", async () => {
  await page.getByRole("table", { name: "Services" }).getByRole("link", { name: "checkout" }).click();
  await rows("Dependencies").first().filter({ hasText: /payments.*Down100 %/ }).waitFor();
  await rows("Dependencies").nth(1).filter({ hasText: "stock" }).locator(".badge.failing").waitFor();
  assert.equal(await rows("Replicas").first().locator("th").innerText(), "checkout-2", "the worst host comes first");
  assert.equal(await rows("Dependencies").count(), 7);
  const calls = Number(await rows("Dependencies").first().locator('[data-label="Calls"]').innerText());
  assert.ok(calls <= 34, "rejections are no calls");
  assert.equal(await rows("Replicas").count(), 3);
  await onFirstScreen("service", [rows("Dependencies").first()]);

  const other = new Replica(MARKUP, 1, []);
  await other.sync({ client: { ...other.client, version: MARKUP, dropped_outcomes: 4711 }, circuits: [{ name: nameOf("stock") }] });
  await page.getByRole("link", { name: "Clients" }).click();
  await rows("Replicas").filter({ hasText: `${MARKUP}-1` }).filter({ hasText: "4,711" }).waitFor();
  await rows("Replicas").filter({ hasText: /^storefront-3storefront.*test\/1.03/ }).waitFor();
  await onFirstScreen("clients", [rows("Services").first()]);
  await rows("Services").getByRole("link", { name: MARKUP }).click();
  await page.reload();
  await page.getByRole("heading", { name: `Service ${MARKUP}` }).waitFor();
  await rows("Replicas").filter({ hasText: `${MARKUP}-1` }).waitFor();
  assert.equal(await page.locator("img").count(), 0);
});

test("a hidden tab counts the circuits that are down, and an incident that ends is listed", async () => {
  await click("payments");
  await says("Why", "connection refused");
  // A browser without a window hides no tab.
  const setHidden = (/** @type {boolean} */ value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  };
  await page.evaluate(setHidden, true);
  await cluster.request("POST", "/v1/circuits/api_00/open?scope=shop", {});
  await titleIs("(2 down, 2 failing) payments - Brama");
  isPaymentsDown = false;
  for (const identifier of ["api_00", "payments"]) await cluster.request("POST", `/v1/circuits/${identifier}/reset?scope=shop`, {});
  await titleIs("(2 failing) payments - Brama");
  await page.evaluate(setHidden, false);
  const incidents = page.getByRole("table", { name: "Earlier incidents" });
  await incidents.getByText("3 failures in a row: connection refused").waitFor();
  await page.getByText("Incident since").waitFor({ state: "detached" });
  await says("Last incident", "connection refused");
  assert.doesNotMatch(await page.locator(".summary div", { hasText: "Traffic" }).innerText(), /rejected/, "all calls pass");
});

test("after the recovery, a new visitor finds the incident in the list and on its own page", async () => {
  await page.goto("about:blank");
  await page.goto(cluster.nodes[1].url);
  await row("payments").getByText(/^Incident of .*: connection refused$/).waitFor();
  await row("stock").locator(".badge.failing").waitFor();
  const names = await page.locator(".body .name").allInnerTexts();
  assert.deepEqual(names.slice(0, 5), ["search", "stock", "payments", "api_00", "api_01"].map((name) => `shop / ${name}`));
  await onFirstScreen("recovered", [row("payments")]);

  await cluster.request("POST", "/v1/circuits/api_01/open?scope=shop", { reason: MARKUP });
  await page.goto(`${cluster.nodes[1].url}/incidents`);
  await rows("Ongoing incidents").filter({ hasText: /api_01Down.*opened by hand: <img src=x>/ }).waitFor();
  await rows("Ended incidents").first().filter({ hasText: /paymentsHealthy.*connection refused/ }).waitFor();
  await onFirstScreen("incidents", [rows("Ended incidents").first()]);
});

test("rows beyond the first hundred have traffic, too", async () => {
  const names = Array.from({ length: 110 }, (_, i) => ({ scope: "many", identifier: `m${String(i).padStart(3, "0")}` }));
  await Promise.all(names.map((name) => cluster.register(name)));
  // The first one has the fewest calls, so the node lists it last.
  const items = names.map((name, i) => ({ name, outcomes: Array(i === 0 ? 1 : 2).fill("success") }));
  await cluster.request("POST", "/v1/reports", { items });
  await page.goto(`${cluster.nodes[0].url}/?scope=many`);
  await page.locator(".body .row", { hasText: "m000" }).locator(".spark svg").waitFor();
});
