// Signing in to a cluster of `brama init`, in a real browser.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtemp, readFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { closeContext, keepPicture, startBrowser } from "./browser.js";
import { binary, Cluster, freePorts, PATIENCE_MS } from "./cluster.js";
import { startNginx, USER } from "./nginx.js";

const run = promisify(execFile);
/** Three ports for clients, and ten above them three for nodes. */
const [PORT] = await freePorts();
const PORTS = [PORT, PORT + 1, PORT + 2];
const URL_OF_NODE = `https://127.0.0.1:${PORT}`;

/** @type {string} */
let folder;
/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;

before(async () => {
  folder = await mkdtemp(join(tmpdir(), "brama-sign-in-"));
  await run(binary(), ["init", join(folder, "cluster"), "--port", String(PORT)]);
  const nodes = PORTS.map((port, i) => {
    const command = [binary(), "serve", "--config", join(folder, "cluster", `node${i + 1}.toml`), "--log-level", "warn"];
    return { id: i + 1, url: `https://127.0.0.1:${port}`, command };
  });
  cluster = new Cluster(folder, nodes);
  for (const node of nodes) cluster.begin(node);
  // The browser does not know the CA. The option of a context does not reach shared workers.
  browser = await startBrowser(["--ignore-certificate-errors"]);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

/**
 * Runs a command as the admin, and returns what it prints.
 * @param {string} line
 */
async function brama(line) {
  const files = join(folder, "cluster");
  const admin = ["--endpoints", `127.0.0.1:${PORT}`, "--ca", join(files, "ca.crt"), "--token-file", join(files, "admin.token")];
  return (await run(binary(), [...line.split(" "), ...admin, "--timeout=30s"])).stdout;
}

/**
 * Waits until a URL responds with a status.
 * @param {import("playwright-core").BrowserContext} context
 * @param {string} url
 * @param {number} status
 */
async function responds(context, url, status) {
  for (let attempt = 0; (await context.request.get(url).catch(() => undefined))?.status() !== status; attempt++) {
    assert.ok(attempt < 300, `${url} responds`);
    await sleep(100);
  }
}

test("people sign in with a token, which scripts cannot read", async () => {
  // The browser does not know the CA.
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  context.setDefaultTimeout(PATIENCE_MS);
  const page = await context.newPage();
  for (const port of PORTS) await responds(context, `https://127.0.0.1:${port}/readyz`, 200);
  await page.goto(URL_OF_NODE);
  await page.getByRole("heading", { name: "Sign in" }).waitFor();
  await keepPicture(page, "sign-in");
  const token = (await readFile(join(folder, "cluster", "admin.token"), "utf8")).trim();
  const signIn = async (/** @type {string} */ text) => {
    await page.getByLabel("Token").fill(text);
    await page.getByRole("button", { name: "Sign in" }).click();
  };
  await signIn("brama_wrong_00");
  await page.getByRole("alert").filter({ hasText: "token" }).waitFor();
  await signIn(token);
  await page.getByRole("heading", { name: "No circuit is registered yet" }).waitFor();

  const [secret, ...others] = await context.cookies();
  assert.deepEqual(others, []);
  assert.ok(!secret.value.includes(token));
  assert.ok(secret?.httpOnly && secret.secure && secret.sameSite === "Strict", JSON.stringify(secret));
  assert.equal(await page.evaluate(() => document.cookie), "");
  assert.ok(!page.url().includes(token));

  // Another node accepts the session, too.
  await page.goto(`https://127.0.0.1:${PORTS[1]}/cluster`);
  await page.getByRole("heading", { name: "Audit" }).waitFor();
  await page.getByText("created: admin").waitFor();
  await keepPicture(page, "audit");
  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByRole("heading", { name: "Sign in" }).waitFor();
  assert.deepEqual(await context.cookies(), []);
  await closeContext(context);
});

test("the page says who is signed in, and offers only what the token allows", async () => {
  const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport: { width: 390, height: 844 } });
  context.setDefaultTimeout(PATIENCE_MS);
  for (const port of PORTS) await responds(context, `https://127.0.0.1:${port}/readyz`, 200);
  const token = await brama("token create viewer --role observe --scope shop");
  for (const scope of ["shop", "bank"]) {
    await brama(`register ${scope}_db --scope ${scope}`);
    await brama(`open ${scope}_db --scope ${scope} --expiry never`);
  }
  const page = await context.newPage();
  await page.goto(URL_OF_NODE);
  await page.getByLabel("Token").fill(token.trim());
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByText("viewer (observe for shop)").waitFor();
  await page.getByRole("link", { name: "shop_db" }).waitFor();
  const enabled = () => page.locator("main button:enabled:not([aria-pressed])").allInnerTexts();
  assert.deepEqual(await enabled(), []);
  assert.equal(await page.title(), "(1 down) Brama");
  await page.getByText('"Change several": This needs the role operate.').waitFor();
  await keepPicture(page, "observer");
  await page.getByRole("link", { name: "shop_db" }).click();
  await page.getByText("opened by hand", { exact: true }).waitFor();
  assert.deepEqual(await enabled(), ["Show", "Try another policy..."]);
  assert.equal(await page.getByRole("button", { name: "Allow calls..." }).getAttribute("title"), "This needs the role operate");
  await page.getByText("Disabled: This needs the role operate.").waitFor();
  // Of another scope, the page does not tell whether a circuit exists.
  for (const identifier of ["bank_db", "missing"]) {
    await page.goto(`${URL_OF_NODE}/circuit?scope=bank&identifier=${identifier}`);
    await page.getByText("You have no rights for this circuit. Your token has the role observe for shop.").waitFor();
  }
  await page.goto(`${URL_OF_NODE}/circuit?scope=shop&identifier=missing`);
  await page.getByText("This circuit is not registered.").waitFor();
  await page.goto(`${URL_OF_NODE}/clients`);
  await page.getByText("No client is connected").waitFor();
  await closeContext(context);
});

test("the dashboard works under a sub-path and behind Basic authentication", { skip: !process.env.NGINX_BIN }, async (t) => {
  const files = join(folder, "cluster");
  const proxy = await startNginx(files, PORT + 5, PORTS);
  t.after(() => proxy.kill("SIGKILL"));
  const root = `https://127.0.0.1:${PORT + 5}/brama/`;
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  context.setDefaultTimeout(PATIENCE_MS);
  await responds(context, root, 401);
  for (const port of PORTS) await responds(context, `https://127.0.0.1:${port}/readyz`, 200);
  const token = await brama("token create alice --role operate");
  await brama("register payments");

  // The password is given once, as people do. The browser must remember it from then on.
  const page = await context.newPage();
  await page.goto(`${root}livez`.replace("//", `//${USER.username}:${USER.password}@`));
  await page.goto(root);
  await page.getByLabel("Token").fill("brama_wrong_00");
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByRole("alert").filter({ hasText: "token" }).waitFor();
  await page.getByLabel("Token").fill(token.trim());
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByRole("link", { name: "payments" }).click();
  assert.equal(page.url(), `${root}circuit?identifier=payments`);
  assert.deepEqual((await context.cookies()).map((cookie) => cookie.path), ["/brama/"]);
  await page.reload();
  await page.getByRole("button", { name: /^Stop all calls/ }).click();
  await page.getByRole("dialog").getByLabel("Reason").fill("through the proxy");
  await page.getByRole("dialog").getByRole("button", { name: /^Stop all calls/ }).click();
  await page.getByText("through the proxy").first().waitFor();
  await page.getByRole("link", { name: "Cluster" }).click();
  await page.getByText(`127.0.0.1:${PORTS[2]}`).first().waitFor();
  assert.equal(page.url(), `${root}cluster`);

  await brama("token revoke alice");
  await page.getByRole("heading", { name: "Sign in" }).waitFor();
  await closeContext(context);
});
