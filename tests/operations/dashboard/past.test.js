// Somebody asks why calls were rejected at some time. The replica and its circuit are gone by then.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { checkAccessibility, keepPicture, startBrowser } from "./browser.js";
import { Cluster, PATIENCE_MS } from "./cluster.js";

const HOST = "<img src=x>-2";
const NAME = { scope: "shop", identifier: "ledger" };
const [MINUTE_MS, WEEK_MS] = [60_000, 7 * 86_400_000];

/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").Page} */
let page;
/** @type {string[]} */
const problems = [];
/** The events of the suspension. @type {{ time: string }[]} */
let pauses = [];

/** A replica of `checkout`, as a function that sends its requests. @param {string} host */
function replica(host) {
  const session = { id: randomBytes(16).toString("hex"), sequence: 0 };
  const client = { instance: session.id, service: "checkout", host };
  return (/** @type {object} */ item) => {
    session.sequence += 1;
    return cluster.request("POST", "/v1/client/sync", { client, session, timeout_ms: 30_000, items: [{ name: NAME, ...item }] });
  };
}

before(async () => {
  [cluster, browser] = await Promise.all([Cluster.start(undefined, { size: 1 }), startBrowser()]);
  await cluster.register(NAME, { policy: { min_reporters: 2, expiry: { ms: 500 } } });
  const [healthy, sick] = ["checkout-1", HOST].map(replica);
  const deadline = Date.now() + PATIENCE_MS;
  while (pauses.length < 3) {
    assert.ok(Date.now() < deadline, "the replica is suspended three times");
    await healthy({ outcomes: Array(20).fill("success") });
    await sick({ outcomes: Array(5).fill("failure"), reason: "no route to host" });
    await sick({ summary: { rejected: 7 } });
    await sleep(300);
    const { events } = await cluster.request("GET", "/v1/circuits/ledger/history?scope=shop");
    pauses = events.filter((/** @type {{ type: string }} */ { type }) => type === "reporter_suspect");
  }
  const context = await browser.newContext({ timezoneId: "Asia/Tokyo", locale: "en-US" });
  context.setDefaultTimeout(PATIENCE_MS);
  page = await context.newPage();
  page.on("pageerror", (error) => problems.push(String(error)));
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
  assert.deepEqual(problems, [], "the browser reports no errors");
});

/** @param {string} at @param {object} [name] */
const visit = (at, name = NAME) => page.goto(`${cluster.nodes[0].url}/circuit?${new URLSearchParams({ ...name, at })}`);

/** A line of the summary. @param {string} label @param {string | RegExp} text */
const says = (label, text) => page.locator(".summary div", { has: page.locator("dt", { hasText: label }) }).locator("dd", { hasText: text }).waitFor();

test("the time of an event leads to that time, and back", async () => {
  await page.goto(`${cluster.nodes[0].url}/circuit?${new URLSearchParams(NAME)}`);
  await page.locator(".band .suspended").first().waitFor();
  const row = page.locator(".events > li", { hasText: "Suspended for" });
  await row.getByText(`${pauses.length} times since`).click();
  await row.locator("li").nth(pauses.length - 1).getByRole("link").click();
  await says("Suspended", `${HOST} (checkout) from`);
  assert.equal(new URL(page.url()).searchParams.get("at"), pauses[0].time);
  assert.equal(await page.getByRole("button", { name: "Stop all calls..." }).count(), 0);
  await page.getByRole("link", { name: "Show the present" }).click();
  await page.getByRole("button", { name: "Stop all calls..." }).waitFor();
});

test("an event of feature level 8 gets its host from the clients", async () => {
  await page.route(/\/history\?/, async (route) => {
    const json = await (await route.fetch()).json();
    for (const event of json.events) delete event.suspect_clients;
    for (const each of json.suspensions) each.client = { session: each.client.session };
    await route.fulfill({ json });
  });
  await visit(pauses[0].time);
  await says("Suspended", `${HOST} (checkout) from`);
  await page.unrouteAll({ behavior: "wait" });
});

test("a limit that began before the range counts in it, unless it had ended", async () => {
  for (const [subtypes, count] of [[["shedding_started"], "limited 1 time"], [["shedding_started", "shedding_ended"], "opened 0 times"]]) {
    // Only the request for the time before the range has steps of a day.
    await page.route(/\/history\?.*step_ms=86400000/, async (route) => {
      const json = await (await route.fetch()).json();
      const time = new Date(Date.parse(json.to) - MINUTE_MS).toISOString();
      const event = { name: NAME, time, type: "configured", previous_state: "closed", new_state: "closed", shedding: { since: time, cause: "overload", share: 0.5 } };
      await route.fulfill({ json: { ...json, events: [...subtypes].map((subtype, i) => ({ ...event, subtype, revision: i - 2 })) } });
    });
    await visit(pauses[0].time);
    await page.locator("figcaption").getByText(String(count)).waitFor();
    await page.unrouteAll({ behavior: "wait" });
  }
});

test("a past suspension has its service and host, also without its client and its circuit", async () => {
  await cluster.request("DELETE", "/v1/circuits/ledger?scope=shop");
  await page.route(/\/v1\/.*(callers|clients)/, (route) => route.abort());
  await visit(pauses[0].time);
  await says("State", /^Closed$/);
  await says("Suspended", `${HOST} (checkout) from`);
  await page.locator(".events").getByText(`${HOST} (checkout): Suspended for`).first().waitFor();
  await page.locator("figcaption").getByText("opened 0 times, 1 replica suspended").waitFor();
  assert.equal(await page.locator("img").count(), 0);
  for (const screen of [{ width: 390, height: 844 }, { width: 1280, height: 800 }]) {
    await page.setViewportSize(screen);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `it fits into ${screen.width}`);
    await keepPicture(page, `past-suspension-${screen.width}`);
  }
  await checkAccessibility(page);
  await page.unrouteAll({ behavior: "wait" });
});

test("a chosen time is one of the browser's zone, and the node is asked for it", async () => {
  const name = { identifier: "new" };
  await cluster.register(name);
  await page.goto(`${cluster.nodes[0].url}/circuit?${new URLSearchParams(name)}`);
  await page.locator(".title .badge").waitFor();
  const at = Math.floor((Date.now() - WEEK_MS) / MINUTE_MS) * MINUTE_MS;
  const response = page.waitForResponse(async (each) => {
    if (!each.url().includes("/history?")) return false;
    const { from, to } = await each.json();
    return Date.parse(from) < at && Date.parse(to) > at && Date.parse(to) - Date.parse(from) === 15 * MINUTE_MS;
  });
  await page.getByLabel("Go to").fill(new Date(at + 9 * 60 * MINUTE_MS).toISOString().slice(0, 16));
  await page.getByRole("button", { name: "Show", exact: true }).click();
  await response;
  assert.equal(Date.parse(new URL(page.url()).searchParams.get("at") ?? ""), at);
  await says("State", /not known/i);
  await page.getByText("No event is recorded in this range.").waitFor();
});

test("the state is that of the time, and not that of the present", async () => {
  const name = { identifier: "mail" };
  await cluster.register(name);
  await cluster.request("POST", "/v1/circuits/mail/open", { reason: "maintenance", expiry: { never: true } });
  const { circuit } = await cluster.request("GET", "/v1/circuits/mail");
  await sleep(10);
  await cluster.request("POST", "/v1/circuits/mail/close", {});
  await visit(circuit.opened_at, name);
  await says("State", /^Open$/);
  await says("Last change", /Opened by hand.*: maintenance/);

  await visit("<b>soon", name);
  await page.getByText('"<b>soon" is not a time').waitFor();
  await page.locator(".title .badge.healthy").waitFor();
  for (const at of ["2999-01-01T00:00:00Z", "1999-01-01T00:00:00Z"]) {
    await visit(at, name);
    await page.getByText("No node has the history of that time.").waitFor();
  }
});
