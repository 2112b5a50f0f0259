// The network between the page's node and its peers drops all packets. `run` gives this test a
// network namespace.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";

import { startBrowser } from "./browser.js";
import { Cluster, PATIENCE_MS } from "./cluster.js";

/** All nodes have one address, so the group of its process tells the first node's packets apart. */
const GROUP = 4242;

/** @param {string} input */
const nft = (input) => execFileSync("nft", ["-f", "-"], { input });

test("a page whose node is cut off knows nothing, leads to the majority, and catches up", async (t) => {
  const prefix = ["setpriv", `--regid=${GROUP}`, "--clear-groups"];
  const [cluster, browser] = await Promise.all([Cluster.start((id) => (id === 1 ? { prefix } : {}), { elections: true }), startBrowser()]);
  t.after(() => Promise.all([browser.close(), cluster.stop()]));
  await cluster.register({ identifier: "pay" });
  const page = await browser.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  await page.goto(cluster.nodes[0].url);
  await page.locator(".body .badge.healthy").waitFor();

  const [own, ...others] = cluster.nodes.map(({ command }) => command[command.indexOf("--peer-listen") + 1].split(":")[1]);
  nft(`table inet partition {
    chain output { type filter hook output priority 0; tcp dport ${own} drop; meta skgid ${GROUP} tcp dport { ${others} } drop; }
  }`);
  const banner = page.locator(".banner.problem", { hasText: "This node is cut off" });
  await banner.waitFor();
  await cluster.request("POST", "/v1/circuits/pay/open", { expiry: { never: true } });
  await page.locator(".body .state", { hasText: /^Not known was healthy/ }).waitFor();
  assert.ok(await page.getByRole("button", { name: "Change several..." }).isDisabled());

  const other = await browser.newPage();
  await other.goto(String(await banner.getByRole("link").first().getAttribute("href")));
  await other.locator(".body .badge.down").waitFor({ timeout: PATIENCE_MS });

  nft("delete table inet partition");
  await page.locator(".body .badge.down").waitFor();
  await page.locator(".banner.problem").waitFor({ state: "detached" });
});
