// Circuits go through a sick replica, an outage, an overload and a mode, with real clients and a
// real node. At each step, every surface gives the same account.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { isDeepStrictEqual, promisify } from "node:util";

import { readEvents } from "../../../crates/node/dashboard/event-stream.js";
import { startBrowser } from "./browser.js";
import { binary, Cluster, PATIENCE_MS } from "./cluster.js";

/** @typedef {import("../../../crates/node/dashboard/types.js").Circuit} Circuit */
/** @typedef {import("../../../crates/node/dashboard/types.js").Condition} Condition */

/** The policies of the circuits. Nobody calls `job` during most of its outage. */
const POLICIES = { plain: "built-in", adaptive: "adaptive", job: "adaptive" };
/** If stalls of the machine make the node give up a limit, it tries again after two minutes. */
const STEP_MS = 5 * PATIENCE_MS;

const run = promisify(execFile);
const path = (/** @type {string} */ relative) => fileURLToPath(new URL(relative, import.meta.url));

/**
 * Waits until a value is the expected one, and else fails with the difference.
 * @param {string} step
 * @param {() => Promise<unknown>} read
 * @param {unknown} expected
 */
async function becomes(step, read, expected) {
  const deadline = Date.now() + STEP_MS;
  for (;;) {
    const found = await read();
    if (isDeepStrictEqual(found, expected)) return;
    if (Date.now() > deadline) assert.deepEqual({ [step]: found }, { [step]: expected });
    await sleep(500);
  }
}

/** All the ways to ask one node how a circuit is doing. */
class Surfaces {
  /** The last condition that the subscriber has heard of each circuit. @type {Map<string, Condition>} */
  heard = new Map();
  /** What the receiver of the webhook knows. @type {Map<string, { incident?: boolean, mode: string }>} */
  paged = new Map();

  /**
   * @param {Cluster} cluster
   * @param {import("playwright-core").Page} list The dashboard's list of circuits.
   */
  constructor(cluster, list) {
    this.cluster = cluster;
    this.url = cluster.nodes[0].url;
    this.list = list;
  }

  /** Subscribes, and adds a webhook. @param {import("node:test").TestContext} t */
  async listen(t) {
    const { body } = await fetch(`${this.url}/v1/events?events=condition_change`);
    // The stream ends with the node.
    readEvents(body ?? assert.fail("the subscription has a body"), (events) => {
      for (const { type, data } of events) if (type === "message") this.heard.set(data.event.name.identifier, data.event.condition);
    }).catch(() => {});
    const receiver = createServer(async (request, response) => {
      for (const { name, type, mode } of /** @type {any} */ (await json(request)).data.changes) {
        const incident = type === "mode_changed" ? this.paged.get(name.identifier)?.incident : type === "incident_started";
        this.paged.set(name.identifier, { incident, mode });
      }
      response.end();
    });
    await once(receiver.listen(0, "127.0.0.1"), "listening");
    t.after(() => receiver.close());
    const { port } = /** @type {import("node:net").AddressInfo} */ (receiver.address());
    await this.brama("webhook", "add", "pager", `http://127.0.0.1:${port}/`);
  }

  /** What a command prints. It speaks gRPC. @param {string[]} words */
  async brama(...words) {
    return (await run(binary(), [...words, "--timeout=30s", "--endpoints", new URL(this.url).host])).stdout;
  }

  /** @param {string} name @returns {Promise<Circuit | undefined>} */
  async status(name) {
    return (await this.cluster.request("GET", `/v1/circuits?identifier_prefix=${name}`)).circuits[0];
  }

  /**
   * Waits until the circuit has a condition, and until one round of questions gets it everywhere.
   * @param {string} step
   * @param {string} name
   * @param {import("playwright-core").Page} page The page of the circuit.
   * @param {Condition} condition
   */
  async agree(step, name, page, condition) {
    await becomes(step, async () => (await this.status(name))?.condition, condition);
    const text = async (/** @type {string} */ page) => (await fetch(this.url + page)).text();
    const get = (/** @type {string} */ page) => this.cluster.request("GET", page);
    const has = (/** @type {Circuit[]} */ circuits) => circuits.some((circuit) => circuit.name.identifier === name);
    const badge = async (/** @type {import("playwright-core").Locator} */ part) => (await part.locator(".badge").allTextContents()).join().toLowerCase();
    const field = (/** @type {string} */ text) => /^ *condition:? +(\w+)$/m.exec(text)?.[1];
    const cells = (/** @type {string} */ table) => table.split("\n").map((line) => line.split(/ {2,}/)).find((row) => row.includes(name));

    /** @type {Record<string, [() => Promise<unknown>, unknown]>} */
    const questions = {
      // No event announces failures that reject nothing for the whole fleet.
      "subscriber": [async () => this.heard.get(name) ?? "healthy", condition === "failing" ? "healthy" : condition],
      "webhook": [async () => {
        const { incident, mode = "normal" } = this.paged.get(name) ?? {};
        return mode === "normal" ? (incident ? "incident" : "calm") : "mode";
      }, { down: "incident", limited: "incident", failing: "calm", forced: "mode", healthy: "calm" }[condition]],
      "dashboard: row": [() => badge(this.list.locator(".body .row", { has: this.list.getByRole("link", { name }) })), condition],
      "dashboard: counter": [() => this.list.evaluate((condition) => {
        const count = document.querySelector(`.filters .${condition} + .count`)?.textContent;
        return Number(count) === document.querySelectorAll(`.body .badge.${condition}`).length;
      }, condition), true],
      "dashboard: page": [() => badge(page.locator(".title")), condition],
      "HTTP: status": [async () => (await get(`/v1/circuits/${name}`)).circuit.condition, condition],
      "HTTP: available": [async () => (await get(`/v1/circuits/${name}/available`)).condition, condition],
      "HTTP: filter": [async () => has((await get(`/v1/circuits?conditions=${condition}`)).circuits), true],
      "HTTP: traffic": [async () => (await get(`/v1/circuits/${name}/traffic`)).circuits[0]?.condition, condition],
      "HTTP: dependencies": [async () => {
        const { dependencies } = await get("/v1/dependencies?service=shop");
        return dependencies.find((/** @type {Circuit} */ each) => each.name.identifier === name)?.condition;
      }, condition],
      "metrics": [async () => {
        const series = /^brama_circuit_condition\{.*circuit="(\w+)",condition="(\w+)"\} 1$/gm;
        const all = [...(await text("/metrics/circuits")).matchAll(series)];
        const count = new RegExp(`^brama_circuits_by_condition\\{condition="${condition}"\\} (\\d+)`, "m").exec(await text("/metrics"));
        const isCounted = Number(count?.[1]) === all.filter((match) => match[2] === condition).length;
        return [...all.filter((match) => match[1] === name).map((match) => match[2]), isCounted];
      }, [condition, true]],
      "gRPC": [async () => JSON.parse(await this.brama("status", name, "--json")).circuit.condition, condition],
      "CLI: status": [async () => field(await this.brama("status", name)), condition],
      // The answer "no" has an exit code.
      "CLI: available": [async () => field(await this.brama("available", name).catch(({ stdout }) => stdout)), condition],
      "CLI: list": [async () => cells(await this.brama("list", "--condition", condition))?.includes(condition), true],
      "CLI: top": [async () => cells(await this.brama("top"))?.[1], condition],
    };
    // A round ends at its first wrong answer, so that waiting starts few processes.
    await becomes(step, async () => {
      for (const [surface, [ask, expected]] of Object.entries(questions)) {
        // On a starved machine, a command can time out. The next round asks again.
        const found = await ask().catch(String);
        if (!isDeepStrictEqual(found, expected)) return { surface, found, expected, status: await this.status(name) };
      }
      return "all agree";
    }, "all agree");
  }
}

test("every surface gives the same account of a circuit, with each policy", async (t) => {
  const [cluster, browser] = await Promise.all([Cluster.start(undefined, { size: 1 }), startBrowser()]);
  const { url } = cluster.nodes[0];
  const context = await browser.newContext();
  const surfaces = new Surfaces(cluster, await context.newPage());
  const flags = ["-B", path("replicas.py"), new URL(url).host, ...Object.entries(POLICIES).map((pair) => pair.join("="))];
  const env = { PATH: process.env.PATH, PYTHONPATH: path("../../../clients/python/src") };
  const fleet = spawn("python3", flags, { env, stdio: ["pipe", "inherit", "inherit"] });
  t.after(async () => {
    fleet.kill("SIGKILL");
    await browser.close();
    await cluster.stop();
  });
  await surfaces.listen(t);
  await surfaces.list.goto(url);

  /** @param {string} name */
  const begin = async (name) => {
    const page = await context.newPage();
    await page.goto(`${url}/circuit?identifier=${name}`);
    const behave = (/** @type {string} */ behaviour) => fleet.stdin.write(`${name} ${behaviour}\n`);
    const agree = async (/** @type {string} */ step, /** @type {Condition} */ condition) => {
      await surfaces.agree(`${name}, ${step}`, name, page, condition);
      t.diagnostic(`${process.uptime().toFixed(0)} s: ${name}, ${step}: ${condition}`);
    };
    await becomes(`${name} has calls`, async () => ((await surfaces.status(name))?.totals?.successes ?? 0) > 100, true);
    await agree("start", "healthy");
    return { page, behave, agree };
  };

  /** @param {string} name @param {Condition} inOverload */
  const journey = async (name, inOverload) => {
    const { page, behave, agree } = await begin(name);
    behave("unreachable-from-one");
    const suspended = async () => (await cluster.request("GET", `/v1/circuits/${name}/traffic`)).circuits[0].stopped_clients;
    await becomes(`${name} suspends a replica`, suspended, 1);
    await agree("sick replica", "failing");
    behave("dead");
    await agree("outage", "down");
    behave("working");
    await agree("recovery", "healthy");
    behave("overloaded");
    await agree("overload", inOverload);
    await surfaces.brama("mode", name, "forced_open");
    await agree("mode", "forced");
    behave("working");
    await surfaces.brama("reset", name);
    await surfaces.brama("mode", name, "normal");
    await agree("end of the mode", "healthy");
    await page.close();
  };

  const silentOutage = async () => {
    const { page, behave, agree } = await begin("job");
    behave("dead");
    await agree("outage", "down");
    behave("uncalled");
    await becomes("silence ends the limit of job", async () => (await surfaces.status("job"))?.shedding?.share, 1);
    await agree("silence", "down");
    behave("working");
    await agree("first success", "healthy");
    await page.close();
  };

  // The built-in policy limits nothing, and the failures of an overload do not come in a row.
  await Promise.all([journey("plain", "failing"), journey("adaptive", "limited"), silentOutage()]);
});
