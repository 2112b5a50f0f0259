// What a page shows ends with the right to see it. A real browser, with a cluster of `brama init`.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { closeContext, keepPictures, startBrowser } from "./browser.js";
import { binary, Cluster, freePorts, PATIENCE_MS } from "./cluster.js";

/** @typedef {import("playwright-core").Page} Page */

const run = promisify(execFile);
const [PORT] = await freePorts();
const SECRETS = /bank|vault|robbery/;
const VAULT = "/circuit?scope=bank&identifier=vault";

/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").BrowserContext} */
let context;
const tokens = { all: "", shop: "" };

before(async () => {
  const folder = await mkdtemp(join(tmpdir(), "brama-sign-out-"));
  await run(binary(), ["init", join(folder, "cluster"), "--port", String(PORT)]);
  const nodes = [1, 2, 3].map((id) => {
    const command = [binary(), "serve", "--config", join(folder, "cluster", `node${id}.toml`), "--log-level", "warn"];
    return { id, url: `https://127.0.0.1:${PORT + id - 1}`, command };
  });
  cluster = new Cluster(folder, nodes);
  for (const node of nodes) cluster.begin(node);
  // The browser does not know the CA. Playwright switches off the cache for the back button.
  browser = await startBrowser(["--ignore-certificate-errors"], ["--disable-back-forward-cache"]);
  // A starting node listens before it accepts, and a command does not wait for that.
  await until("the cluster answers", () => brama("token list").then(() => true, () => false));
  tokens.all = await brama("token create alice --role operate");
  tokens.shop = await brama("token create bob --role operate --scope shop");
  for (const line of ["register vault --scope bank", "open vault --scope bank --expiry never --reason robbery", "register cart --scope shop"]) await brama(line);
  // The tests kill only the other nodes.
  await brama("cluster transfer-leader 3");
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

beforeEach(async () => {
  context = await browser.newContext({ ignoreHTTPSErrors: true, viewport: { width: 1280, height: 800 } });
  context.setDefaultTimeout(PATIENCE_MS);
  for (const node of cluster.nodes) {
    if (node.process?.signalCode) cluster.begin(node);
    await until(`node ${node.id} is ready`, async () => (await context.request.get(`${node.url}/readyz`).catch(() => undefined))?.ok());
  }
});

afterEach(() => closeContext(context));

/** Runs a command as the admin, and returns what it prints. @param {string} line @param {number} [node] Its index. */
async function brama(line, node = 2) {
  const files = join(cluster.folder, "cluster");
  const admin = ["--endpoints", `127.0.0.1:${PORT + node}`, "--ca", join(files, "ca.crt"), "--token-file", join(files, "admin.token")];
  return (await run(binary(), [...line.split(" "), ...admin, "--timeout=30s"])).stdout.trim();
}

/** @param {string} what @param {() => Promise<unknown>} holds */
async function until(what, holds) {
  const deadline = Date.now() + PATIENCE_MS;
  while (!(await holds())) {
    assert.ok(Date.now() < deadline, what);
    await sleep(100);
  }
}

/** The number of streams that a node serves. @param {number} node Its index. */
async function streams(node) {
  const headers = { authorization: `Bearer ${tokens.all}` };
  return (await (await context.request.get(`${cluster.nodes[node].url}/v1/cluster`, { headers })).json()).subscribers;
}

/** @param {Page} page @param {string} name */
const heading = (page, name) => page.getByRole("heading", { name, exact: true }).waitFor();
/** @param {Page} page */
const signOut = (page) => page.getByRole("button", { name: "Sign out" }).click();

/** @param {Page} page @param {string} token */
async function signIn(page, token) {
  await page.getByLabel("Token").fill(token);
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByRole("button", { name: "Sign out" }).waitFor();
}

/**
 * Opens a tab, and waits until it shows the secret.
 * @param {{ token?: string, path?: string, node?: number }} [options] `node` is an index.
 */
async function tab({ token, path = "/", node = 0 } = {}) {
  const page = await context.newPage();
  await page.goto(cluster.nodes[node].url + path);
  if (token) await signIn(page, token);
  await page.getByText("robbery").first().waitFor();
  return page;
}

/** @param {Page} page */
async function hasNoSecret(page) {
  assert.doesNotMatch(page.url() + (await page.content()), SECRETS);
}

test("signing out ends the access of each tab, and its streams", async () => {
  const first = await tab({ token: tokens.all });
  const [paused, withDialog, ofOtherNode] = [await tab(), await tab({ path: VAULT }), await tab({ node: 1 })];
  await paused.getByRole("button", { name: "Pause updates" }).click();
  await withDialog.getByRole("button", { name: "Remove circuit..." }).click();
  assert.ok((await streams(0)) > 0 && (await streams(1)) > 0);
  await signOut(first);
  for (const page of [first, paused, withDialog, ofOtherNode]) {
    await heading(page, "Sign in");
    await hasNoSecret(page);
  }
  await until("the streams end", async () => (await streams(0)) + (await streams(1)) === 0);
  await paused.reload();
  await heading(paused, "Sign in");
  assert.deepEqual(await context.cookies(), []);
});

test("a new token sees nothing of the old one's", async () => {
  const first = await tab({ token: tokens.all, path: VAULT });
  const second = await tab();
  await first.getByRole("button", { name: "Change policy..." }).click();
  await first.getByLabel("Failures in a row that open the circuit").fill("9");
  await first.getByLabel("Your name").fill("Alice");
  await first.getByRole("button", { name: "Change the policy" }).click();
  await first.locator(".notice").waitFor();
  await first.reload();
  await first.getByRole("button", { name: "Remove circuit..." }).click();
  assert.equal(await first.getByLabel("Your name").inputValue(), "Alice", "the name lasts as long as the session");
  await first.getByRole("button", { name: "Cancel" }).click();

  await signOut(first);
  await signIn(first, tokens.shop);
  await first.getByRole("link", { name: "Circuits" }).click();
  for (const page of [first, second]) {
    await page.getByRole("link", { name: "cart" }).waitFor();
    await hasNoSecret(page);
    await page.getByText("bob (operate for shop)").waitFor();
  }
  await first.getByRole("button", { name: "Register a circuit" }).click();
  assert.equal(await first.getByLabel("Your name").inputValue(), "");
});

test("a sign-in that replaces the cookie ends the pages of the old one", async () => {
  const old = await tab({ token: tokens.all });
  const { url } = cluster.nodes[1];
  await context.request.post(`${url}/ui/session`, { data: { token: tokens.shop } });
  const fresh = await context.newPage();
  await fresh.goto(cluster.nodes[0].url);
  for (const page of [fresh, old]) {
    await page.getByText("bob (operate for shop)").waitFor();
    await page.getByRole("link", { name: "cart" }).waitFor();
    await hasNoSecret(page);
  }
});

test("signing out works while the node is down", async () => {
  const [page, ofOtherNode] = [await tab({ token: tokens.all }), await tab({ node: 1 })];
  await cluster.kill(cluster.nodes[0]);
  await page.getByText("Connection lost").waitFor();
  await signOut(page);
  await heading(page, "Signed out");
  await hasNoSecret(page);
  await keepPictures(page, "signed-out");
  await heading(ofOtherNode, "Sign in");
  cluster.begin(cluster.nodes[0]);
  await heading(page, "Sign in");
  assert.deepEqual(await context.cookies(), []);
});

test("no node accepts the cookie that stays in a closed browser", async () => {
  const page = await tab({ token: tokens.all });
  const status = async () => (await context.request.get(`${cluster.nodes[1].url}/v1/circuits?consistency=local`)).status();
  await cluster.kill(cluster.nodes[0]);
  assert.equal(await status(), 200);
  await signOut(page);
  await page.close();
  assert.equal(await status(), 401);
  // The mark does not concern the next session.
  await tab({ token: tokens.all, node: 1 });
});

test("signing out reaches a tab whose own node is down", async () => {
  const [page, ofOtherNode] = [await tab({ token: tokens.all }), await tab({ node: 1 })];
  await cluster.kill(cluster.nodes[1]);
  await signOut(page);
  await heading(ofOtherNode, "Signed out");
  await hasNoSecret(ofOtherNode);
  await heading(page, "Sign in");
});

test("the back button shows nothing of an ended session", async () => {
  const [page, other] = [await tab({ token: tokens.all }), await tab()];
  const goAway = () => page.goto(`${cluster.nodes[0].url}/livez`);
  await goAway();
  await page.evaluate(() => history.back());
  await page.getByText("robbery").waitFor();
  await goAway();
  await signOut(other);
  await heading(other, "Sign in");
  await page.evaluate(() => history.back());
  await heading(page, "Sign in");
  await hasNoSecret(page);
});

test("after a revocation, the next token sees nothing of the old one's", async () => {
  const [page, other] = [await tab({ token: await brama("token create carol --role observe") }), await tab()];
  await other.getByRole("button", { name: "Pause updates" }).click();
  await brama("token revoke carol");
  for (const each of [page, other]) await heading(each, "Sign in");
  await signIn(page, tokens.shop);
  for (const each of [page, other]) {
    await each.getByRole("link", { name: "cart" }).waitFor();
    await hasNoSecret(each);
  }
});

test("a session that expires ends its pages, also while the node is down", async () => {
  const token = await brama("token create dave --role observe --expires 30s");
  const [page, ofOtherNode] = [await tab({ token }), await tab({ node: 1 })];
  await cluster.kill(cluster.nodes[0]);
  await heading(page, "Signed out");
  await heading(ofOtherNode, "Sign in");
  for (const each of [page, ofOtherNode]) await hasNoSecret(each);
});
