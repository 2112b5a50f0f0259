// A real Chromium.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { chromium } from "playwright-core";

/** Its own servers cannot be reached in every network, and are of no use here. */
const OFFLINE = ["--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"];

/** A laptop and a phone. */
export const SCREENS = [{ width: 1280, height: 800 }, { width: 400, height: 740 }];
/** How long a control may be covered or disabled before a click gives up. */
const COVERED_MS = 20_000;
const CLOSE_MS = 10_000;

const AXE = readFileSync(new URL("./node_modules/axe-core/axe.min.js", import.meta.url), "utf8");

/**
 * @param {string[]} [flags]
 * @param {string[]} [without] Flags that Playwright would set.
 */
export function startBrowser(flags = [], without = []) {
  const executablePath = process.env.CHROMIUM;
  if (!executablePath) throw new Error("set CHROMIUM to the path of Chromium, or use tests/operations/dashboard/run");
  return chromium.launch({ executablePath, args: ["--disable-gpu", "--no-first-run", ...OFFLINE, ...flags], ignoreDefaultArgs: without });
}

/**
 * Closes a context and its pages. Chromium can leave that unanswered, and Playwright has no
 * deadline for it. The context then ends with the browser.
 * @param {import("playwright-core").BrowserContext} context
 */
export async function closeContext(context) {
  await Promise.race([context.close(), sleep(CLOSE_MS, undefined, { ref: false })]);
}

/**
 * Clicks the place of an element, as a person does. Fails if something covers it even in the middle
 * of the screen. Playwright's own click would scroll until it finds a gap.
 * @param {import("playwright-core").Locator} locator
 */
export async function clickAt(locator) {
  await locator.waitFor();
  const deadline = Date.now() + COVERED_MS;
  for (;;) {
    const { x, y, obstacle } = await locator.evaluate(async (element) => {
      const look = () => {
        const { left, top, width, height } = element.getClientRects()[0] ?? element.getBoundingClientRect();
        const [x, y] = [left + width / 2, top + height / 2];
        const hit = document.elementFromPoint(x, y);
        return { x, y, obstacle: element.contains(hit) ? "" : `covered by ${hit?.outerHTML.slice(0, 200)}` };
      };
      if (look().obstacle) element.scrollIntoView({ block: "center" });
      const before = look();
      await new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)));
      const after = look();
      if (element.matches(':disabled, [aria-disabled="true"]')) return { ...after, obstacle: "disabled" };
      return after.x === before.x && after.y === before.y ? after : { ...after, obstacle: "moving" };
    });
    if (!obstacle && (await hits(locator, x, y))) return;
    assert.ok(Date.now() < deadline, `${locator} is ${obstacle || "missed"}`);
    await sleep(100);
  }
}

/**
 * Clicks at a position. If the element has just moved away, as when a banner goes, the click does
 * nothing.
 * @param {import("playwright-core").Locator} locator
 * @param {number} x
 * @param {number} y
 */
async function hits(locator, x, y) {
  const result = await locator.evaluateHandle((element) => {
    const result = { isHit: false, end: new AbortController() };
    const check = (/** @type {MouseEvent} */ event) => {
      result.isHit = event.composedPath().includes(element);
      if (result.isHit) return;
      event.preventDefault();
      event.stopImmediatePropagation();
    };
    addEventListener("click", check, { capture: true, once: true, signal: result.end.signal });
    return result;
  });
  await locator.page().mouse.click(x, y);
  return result.evaluate(({ isHit, end }) => {
    end.abort();
    return isHit;
  });
}

/**
 * Keeps a picture of a page for people to look at, if `SCREENSHOTS` names a folder.
 * @param {import("playwright-core").Page} page
 * @param {string} name
 */
export async function keepPicture(page, name) {
  const folder = process.env.SCREENSHOTS;
  if (!folder) return;
  await mkdir(folder, { recursive: true });
  await page.screenshot({ path: join(folder, `${name}.png`) });
}

/**
 * Like `keepPicture`, on a phone and on a laptop.
 * @param {import("playwright-core").Page} page
 * @param {string} name
 */
export async function keepPictures(page, name) {
  if (!process.env.SCREENSHOTS) return;
  for (const screen of [{ width: 400, height: 740 }, { width: 1280, height: 800 }]) {
    await page.setViewportSize(screen);
    await keepPicture(page, `${name}-${screen.width}`);
  }
}

/**
 * Fails if axe finds a serious barrier.
 * @param {import("playwright-core").Page} page
 * @param {string} [part] A selector.
 */
export async function checkAccessibility(page, part = "html") {
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(AXE);
  const { violations } = await page.evaluate((part) => /** @type {any} */ (globalThis).axe.run(part, { resultTypes: ["violations"] }), part);
  const serious = violations.filter((/** @type {any} */ { impact }) => ["serious", "critical"].includes(impact));
  const found = serious.map((/** @type {any} */ { id, nodes }) => `${id}: ${nodes.map((/** @type {any} */ node) => node.html)}`);
  assert.deepEqual(found, []);
}
