// Generated outages, with pauses and restarts of nodes. At each checkpoint, the page agrees with
// the command line about conditions, totals and incidents, or both say that they do not know.
//
// BRAMA_SEED chooses another story. With BRAMA_SIZE=full, each fault comes three times.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";

import { clickAt, SCREENS, startBrowser } from "./browser.js";
import { binary, Cluster, PATIENCE_MS } from "./cluster.js";

/** @typedef {import("playwright-core").Page} Page */

const SEED = process.env.BRAMA_SEED ?? "1";
const REPEATS = process.env.BRAMA_SIZE === "full" ? 3 : 1;
/** A condition follows the calls of 30 seconds. So a page that forgets would be healthy after this. */
const FORGETTING_MS = 36_000;
/** Only `bank` can open, and it stays open until somebody closes it. */
const POLICIES = {
  bank: { max_attempts: 12, expiry: { never: true } },
  mail: { max_attempts: 1_000_000, slow_call_duration_ms: 1_000, minimum_calls: 1_000 },
  search: { max_attempts: 1_000_000, slow_call_duration_ms: 1_000, minimum_calls: 1_000 },
};
const CIRCUITS = Object.keys(POLICIES);
const CONDITIONS = ["down", "limited", "failing", "forced", "healthy"];

let draws = 0;

/** A number below `limit`, by the seed. @param {number} limit */
function draw(limit) {
  return createHash("sha256").update(`${SEED} ${draws++}`).digest().readUInt32BE() % limit;
}

/**
 * @template T
 * @param {T[]} items
 */
function shuffled(items) {
  return items.map((item) => ({ item, key: draw(1e9) })).sort((a, b) => a.key - b.key).map(({ item }) => item);
}

/**
 * Waits until the page shows what is expected, and else fails with the difference.
 * @param {string} what
 * @param {() => Promise<[unknown, unknown]>} read What the page shows, and what it must show.
 */
async function agree(what, read) {
  const deadline = Date.now() + PATIENCE_MS;
  for (;;) {
    const [shown, expected] = await read().catch((error) => [String(error), "an answer"]);
    if (isDeepStrictEqual(shown, expected)) return;
    if (Date.now() > deadline) assert.deepEqual({ [what]: shown }, { [what]: expected });
    await sleep(300);
  }
}

/** @param {string | null | undefined} text */
const numberIn = (text) => Number(text?.replace(/\D/g, "") ?? 0);

/** The dependencies, and the faults of the cluster. The page is that of the first node. */
class World {
  /** The failures that the cluster has acknowledged. */
  failures = Object.fromEntries(CIRCUITS.map((name) => [name, 0]));
  /** When `search` last failed. */
  failedAt = 0;
  outages = 0;
  isBankDown = false;

  /** @param {Cluster} cluster */
  constructor(cluster) {
    this.cluster = cluster;
  }

  /**
   * Runs a command against the node of the page.
   * @param {string[]} words
   * @returns {Promise<{ code: unknown, out: string, err: string }>}
   */
  run(...words) {
    const endpoint = this.cluster.nodes[0].url.replace("http://", "");
    return new Promise((resolve) => {
      execFile(binary(), [...words, "--endpoints", endpoint], (error, out, err) => resolve({ code: error?.code ?? 0, out, err }));
    });
  }

  /**
   * @param {string[]} words
   * @returns {Promise<any[]>}
   */
  async json(...words) {
    const { code, out, err } = await this.run(...words, "--json");
    assert.equal(code, 0, err);
    return out.split("\n").filter(Boolean).map((line) => JSON.parse(line));
  }

  /**
   * Reports calls exactly once, also across an election.
   * @param {string} identifier
   * @param {Record<string, number>} counts By outcome.
   * @param {number} node The index of a node that runs.
   */
  async report(identifier, counts, node) {
    const outcomes = Object.entries(counts).flatMap(([outcome, count]) => Array(count).fill(outcome));
    const body = JSON.stringify({ items: [{ name: { identifier }, outcomes, ...(counts.failure && { reason: "refused" }) }] });
    const headers = { "content-type": "application/json", "idempotency-key": `report ${draws++}` };
    await agree(`a report of ${identifier}`, async () => {
      const response = await fetch(`${this.cluster.nodes[node].url}/v1/reports`, { method: "POST", headers, body });
      return [response.ok || (await response.text()), true];
    });
    this.failures[identifier] += counts.failure ?? 0;
  }

  /** Some calls of each dependency. Those of `search` always have failures. */
  async call(node = draw(3)) {
    await this.report("search", { failure: 5 + draw(20), success: 40 + draw(40) }, node);
    this.failedAt = Date.now();
    /** @type {Record<string, number>[]} */
    const kinds = [{ success: 30 }, { slow: 30 }, { failure: 1 + draw(9), ignored: 2, success: 20 }];
    await this.report("mail", kinds[draw(kinds.length)], node);
    if (this.isBankDown) return;
    this.isBankDown = this.outages === 0 || draw(2) === 0;
    this.outages += Number(this.isBankDown);
    await this.report("bank", this.isBankDown ? { failure: 12 + draw(9) } : { success: 1 + draw(30) }, node);
  }

  /**
   * @param {NodeJS.Signals} signal
   * @param {number[]} indexes
   */
  signal(signal, indexes) {
    for (const index of indexes) this.cluster.nodes[index].process?.kill(signal);
  }

  async ready() {
    await Promise.all(this.cluster.nodes.map((node) => this.cluster.ready(node)));
  }
}

/** A person at the dashboard, who never reloads it. */
class Operator {
  /**
   * @param {Page} page
   * @param {World} world
   */
  constructor(page, world) {
    this.page = page;
    this.world = world;
  }

  /** @param {string} name */
  async goTo(name) {
    await clickAt(this.page.locator("nav").getByRole("link", { name }));
  }

  /** The condition of each row of the list, by the name of its circuit. */
  async conditions() {
    const rows = await this.page.locator(".body .row").evaluateAll((all) => all.map((row) => [".name", ".state .badge"].map((cell) => row.querySelector(cell)?.textContent?.trim().toLowerCase())));
    return Object.fromEntries(rows);
  }

  async compareConditions() {
    await this.goTo("Circuits");
    await agree("conditions", async () => {
      const listed = await this.world.json("list");
      const conditions = Object.fromEntries(listed.map(({ name, condition }) => [name.identifier, condition]));
      // Both could be wrong in the same way.
      assert.equal(conditions.bank === "down", this.world.isBankDown);
      if (Date.now() < this.world.failedAt + FORGETTING_MS / 2) assert.equal(conditions.search, "failing");
      const counts = CONDITIONS.map((condition) => listed.filter((each) => each.condition === condition).length);
      const shown = CONDITIONS.map(async (condition) => numberIn((await this.page.locator(`.filters .states button:has(.badge.${condition}) .count`).allTextContents())[0]));
      return [[await this.conditions(), await Promise.all(shown)], [conditions, counts]];
    });
  }

  /** @param {string} identifier */
  async compareTotals(identifier) {
    await this.goTo("Circuits");
    await clickAt(this.page.locator(".body .row .name").getByRole("link", { name: identifier }));
    await agree(`totals of ${identifier}`, async () => {
      const chart = this.page.locator("figure.chart");
      if (!(await chart.isVisible())) return [await this.page.locator("#app").innerText(), "a chart"];
      const [from, text] = [await chart.getAttribute("data-from"), await chart.locator(".totals").innerText()];
      const [{ periods }] = await this.world.json("history", identifier, "--since", new Date(Number(from)).toISOString(), "--step", "1m");
      const sum = (/** @type {string[]} */ ...fields) => fields.flatMap((field) => periods.map((/** @type {any} */ period) => period[field])).reduce((a, b) => a + b, 0);
      const [{ circuit }] = await this.world.json("status", identifier);
      assert.equal(circuit.totals.failures, this.world.failures[identifier]);
      if (Number(from) < Date.parse(circuit.registered_at)) assert.equal(sum("failures"), circuit.totals.failures);
      const shown = ["call", "failed", "slow", "ignored"].map((word) => numberIn(text.match(new RegExp(`[\\d,]+ ${word}`))?.[0]));
      const badge = await this.page.locator(".title .badge").first().innerText();
      const expected = [sum("successes", "failures", "slow", "ignored"), sum("failures"), sum("slow"), sum("ignored")];
      return [[badge.trim().toLowerCase(), ...shown], [circuit.condition, ...expected]];
    });
  }

  async compareIncidents() {
    await this.goTo("Incidents");
    await agree("incidents", async () => {
      const listed = (await this.world.json("incidents")).map(({ incident }) => incident).reverse();
      assert.equal(listed.length, this.world.outages, JSON.stringify(listed));
      const shown = ["Ongoing incidents", "Ended incidents"].map(async (name) => {
        const rows = this.page.getByRole("table", { name }).locator("tbody tr");
        const cells = await rows.evaluateAll((all) => all.map((row) => [row.getAttribute("data-key"), row.querySelector("[data-label=Failed]")?.textContent]));
        return cells.map((row) => row.map(numberIn));
      });
      const expected = [false, true].map((hasEnded) => listed.filter(({ ended_at: end }) => Boolean(end) === hasEnded).map(({ id, failures }) => [id, failures]));
      return [await Promise.all(shown), expected];
    });
  }

  async checkpoint() {
    await this.compareConditions();
    for (const identifier of CIRCUITS) await this.compareTotals(identifier);
    await this.compareIncidents();
  }

  /** Waits until the list says that it does not know. */
  async seeUnknown() {
    await this.goTo("Circuits");
    await agree("unknown conditions", async () => [await this.conditions(), Object.fromEntries(CIRCUITS.map((name) => [name, "not known"]))]);
    assert.ok(await this.page.locator(".banner.problem").first().isVisible());
  }

  async closeBank() {
    await this.goTo("Circuits");
    await clickAt(this.page.getByRole("button", { name: "Allow calls... bank" }));
    const dialog = this.page.getByRole("dialog");
    await clickAt(dialog.getByRole("button", { name: "Allow calls" }));
    await dialog.waitFor({ state: "hidden" });
    this.world.isBankDown = false;
  }
}

/** Each begins with three nodes that run, and ends so. @type {Record<string, (world: World, operator: Operator) => Promise<void>>} */
const FAULTS = {
  async "two nodes pause"(world, operator) {
    world.signal("SIGSTOP", [1, 2]);
    await operator.seeUnknown();
    await sleep(world.failedAt + FORGETTING_MS - Date.now());
    await operator.seeUnknown();
    assert.match(await operator.page.locator(".body .row", { hasText: "search" }).innerText(), /was failing/i);
    const { out } = await world.run("status", "search", "--consistency", "local");
    assert.match(out, /condition +not known; last known .* ago: failing\n/);
    world.signal("SIGCONT", [1, 2]);
    await world.ready();
    // Nobody has called since, and that is no recovery.
    await agree("the condition after the pause", async () => [(await operator.conditions()).search, "failing"]);
  },

  async "another node pauses"(world, operator) {
    const paused = 1 + draw(2);
    world.signal("SIGSTOP", [paused]);
    await world.call(3 - paused);
    await operator.compareConditions();
    world.signal("SIGCONT", [paused]);
  },

  async "the node of the page restarts"(world, operator) {
    const [node] = world.cluster.nodes;
    await world.cluster.kill(node);
    await operator.seeUnknown();
    await world.call(1 + draw(2));
    world.cluster.begin(node);
  },

  async "all nodes restart"(world, operator) {
    const { cluster } = world;
    await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
    cluster.begin(cluster.nodes[0]);
    await operator.seeUnknown();
    await operator.goTo("Cluster");
    await operator.page.getByRole("table", { name: "Nodes" }).waitFor();
    await operator.page.locator("main").getByText(/majority/).first().waitFor();
    assert.equal((await world.run("cluster", "status")).code, 6);
    for (const node of cluster.nodes.slice(1)) cluster.begin(node);
  },
};

test(`the page agrees with the command line through outages and faults of the seed ${SEED}`, async (t) => {
  const cluster = await Cluster.start(undefined, { elections: true });
  t.after(() => cluster.stop());
  const browser = await startBrowser();
  t.after(() => browser.close());
  for (const [identifier, policy] of Object.entries(POLICIES)) await cluster.register({ identifier }, { policy, if_exists: "keep" });
  const context = await browser.newContext({ locale: "en-US" });
  context.setDefaultTimeout(PATIENCE_MS);
  const page = await context.newPage();
  /** @type {string[]} */
  const errors = [];
  page.on("pageerror", (error) => errors.push(String(error)));
  await page.goto(cluster.nodes[0].url);
  const world = new World(cluster);
  const operator = new Operator(page, world);
  const story = shuffled(Array.from({ length: REPEATS }, () => Object.keys(FAULTS)).flat());
  for (const [round, fault] of story.entries()) {
    const screen = SCREENS[round % SCREENS.length];
    t.diagnostic(`${fault}, at a width of ${screen.width}`);
    await page.setViewportSize(screen);
    await world.call();
    await operator.compareConditions();
    await FAULTS[fault](world, operator);
    await world.ready();
    await operator.checkpoint();
    if (world.isBankDown && (world.outages === 1 || draw(3) > 0)) await operator.closeBank();
  }
  await operator.compareIncidents();
  assert.deepEqual(errors, []);
});
