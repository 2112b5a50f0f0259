// Makes the pictures of the manual from `brama dev --demo` during an outage: the list, a circuit,
// and the list when its node hangs.
//
//   node picture.js FOLDER

import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { startBrowser } from "./browser.js";
import { binary } from "./cluster.js";

/** The second outage of the demo lasts from 160 to 250 seconds. The charts then have the first one, too. */
const FILL_MS = 190_000;

// A busy machine must not cause elections.
const timing = ["election_timeout_min=45s", "election_timeout_max=60s", "heartbeat_interval=300ms"].map((setting) => `--set=raft.${setting}`);
const demo = spawn(binary(), ["dev", "--demo", "--free-ports", "--json", ...timing], { env: { TMPDIR: process.env.TMPDIR }, stdio: ["ignore", "pipe", "inherit"] });
try {
  const [line] = await once(createInterface(demo.stdout), "line", { signal: AbortSignal.timeout(60_000) });
  const [address] = /127\.0\.0\.1:\d+/.exec(line) ?? [];
  await sleep(FILL_MS);
  const browser = await startBrowser();
  try {
    const page = await browser.newPage({ viewport: { width: 1280, height: 640 }, timezoneId: "UTC", locale: "en-US" });
    await page.goto(`http://${address}`);
    for (const part of [".badge.down", ".badge.limited", ".spark svg"]) await page.locator(`.body ${part}`).first().waitFor();
    await page.locator(".body .row:has(.badge.failing) .since small").nth(2).waitFor();
    const keep = (/** @type {string} */ name) => page.screenshot({ path: join(process.argv[2], `${name}.png`) });
    await keep("dashboard");

    await page.setViewportSize({ width: 1280, height: 720 });
    await page.locator(".body .name a").first().click();
    for (const text of ["Failures from", "Calls and rejections", "a second,"]) await page.getByText(text).first().waitFor();
    await keep("dashboard-circuit");

    await page.setViewportSize({ width: 1280, height: 503 });
    await page.goBack();
    await page.locator(".body .row:has(.badge.failing) .since small").nth(1).waitFor();
    demo.kill("SIGSTOP");
    await page.locator(".body .badge.unknown").first().waitFor();
    await keep("dashboard-unknown");
  } finally {
    await browser.close();
  }
} finally {
  demo.kill("SIGCONT");
  demo.kill("SIGINT");
}
