// 10,000 circuits with 1,000 changes a second: the list scrolls smoothly, on the cores that also run
// the nodes.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { keepPicture, startBrowser } from "./browser.js";
import { Cluster } from "./cluster.js";

const CIRCUITS = 10_000;
const CHANGES_PER_SECOND = 1_000;
/** Most of them open a circuit, which half-opens again: more than two changes. */
const REPORTS_PER_SECOND = 500;
const SCROLL_MS = 10_000;

/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;

before(async () => {
  [cluster, browser] = await Promise.all([Cluster.start(), startBrowser()]);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

const nameOf = (/** @type {number} */ i) => ({ identifier: `service-${String(i).padStart(5, "0")}` });

test("10,000 circuits scroll at 30 frames a second", async () => {
  // Half of all calls open their circuit, the others find it half-open or closed.
  const policy = { max_attempts: 1, expiry: { ms: 2_000 } };
  const register = async (/** @type {number} */ first) => {
    for (let i = first; i < CIRCUITS; i += 64) await cluster.register(nameOf(i), { policy });
  };
  await Promise.all(Array.from({ length: 64 }, (_, first) => register(first)));

  const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
  const startedAt = Date.now();
  await page.goto(cluster.nodes[0].url);
  await page.locator(".body .row").first().waitFor();
  console.log(`the first circuit appears after ${Date.now() - startedAt} ms`);

  const revision = async () => (await cluster.request("GET", "/v1/cluster")).header.revision;
  const load = new AbortController();
  const loading = change(load.signal);
  await sleep(1_000);
  const [before, beganAt] = [await revision(), Date.now()];
  const frames = await page.evaluate(scroll, SCROLL_MS);
  const changes = ((await revision()) - before) / ((Date.now() - beganAt) / 1_000);
  await keepPicture(page, "load");

  const searchedAt = Date.now();
  await page.getByRole("searchbox").fill("service-04711");
  await page.locator(".body .row").nth(1).waitFor({ state: "detached" });
  console.log(`a search takes ${Date.now() - searchedAt} ms`);
  load.abort();
  await loading;

  frames.sort((a, b) => a - b);
  const perSecond = (1_000 * frames.length) / SCROLL_MS;
  const slowest = frames[Math.floor(0.99 * frames.length)];
  console.log(`${changes.toFixed(0)} changes/s, ${perSecond.toFixed(0)} frames/s, 99 % within ${slowest.toFixed(0)} ms`);
  assert.ok(changes >= CHANGES_PER_SECOND, "the load is as high as planned");
  assert.ok(perSecond >= 30, "at least 30 frames a second");
  assert.ok(slowest <= 100, "99 % of the frames take at most 100 ms");
});

/**
 * Reports failures, so that circuits open, half-open and open again.
 * @param {AbortSignal} signal
 */
async function change(signal) {
  const batch = REPORTS_PER_SECOND / 20;
  let next = 0;
  let sendAt = Date.now();
  while (!signal.aborted) {
    const items = Array.from({ length: batch }, (_, i) => ({
      name: nameOf((next + i) % CIRCUITS),
      outcomes: ["failure"],
      reason: "timeout",
    }));
    next += batch;
    await cluster.request("POST", "/v1/reports", { items });
    sendAt += 50;
    await sleep(Math.max(0, sendAt - Date.now()));
  }
}

/**
 * Scrolls up and down, and returns the length of each frame in milliseconds. Runs in the page.
 * @param {number} length
 * @returns {Promise<number[]>}
 */
function scroll(length) {
  return new Promise((resolve) => {
    /** @type {number[]} */
    const frames = [];
    const start = performance.now();
    let last = start;
    const step = (/** @type {number} */ now) => {
      frames.push(now - last);
      last = now;
      if (now - start > length) return resolve(frames.slice(1));
      // 2,000 pixels a second, and a jump every two seconds.
      const passed = (now - start) / 1_000;
      scrollTo(0, 2_000 * passed + 100_000 * (Math.floor(passed / 2) % 3));
      requestAnimationFrame(step);
    };
    requestAnimationFrame(step);
  });
}
