// The dashboard behind nginx and HAProxy, with the configurations in docs/operate/security.md.

import assert from "node:assert/strict";
import { execFile, spawn, spawnSync } from "node:child_process";
import { mkdtemp, readFile, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { startBrowser } from "./browser.js";
import { binary, Cluster, freePorts, PATIENCE_MS } from "./cluster.js";

const run = promisify(execFile);
const env = { PATH: `${process.env.PATH}:/usr/sbin` };
const TEMP_PATHS = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path t;`).join("");
const PROXIES = [
  {
    program: "nginx",
    flags: ["-p", ".", "-e", "nginx.log", "-c"],
    begin: `daemon off; master_process off; pid nginx.pid; events {} http { access_log off; ${TEMP_PATHS}\n`,
    end: "}",
  },
  { program: "haproxy", flags: ["-db", "-q", "-n", "200", "-f"], begin: "", end: "" },
];

for (const { program, flags, begin, end } of PROXIES) {
  const skip = spawnSync(program, ["-v"], { env }).error && `${program} is not installed`;
  test(`the list stays live behind ${program} while each node is killed`, { skip }, async (t) => {
    const folder = await mkdtemp(join(tmpdir(), "brama-proxy-"));
    const ports = await freePorts(7);
    const address = `127.0.0.1:${ports[6]}`;
    const read = (/** @type {string} */ name) => readFile(join(folder, name), "utf8");
    const brama = (/** @type {string} */ line) => run(binary(), line.split(" "), { cwd: folder, env });
    const connection = "--ca ca.crt --token-file admin.token --timeout 30s --endpoints";

    await brama("init .");
    const nodes = [];
    for (const id of [1, 2, 3]) {
      await brama(`cert node ${id} --host brama.internal --replace`);
      const [path, text] = [join(folder, `node${id}.toml`), await read(`node${id}.toml`)];
      await writeFile(path, text.replace(/:74(\d)(\d)/g, (_, peer, node) => `:${ports[3 * peer + (node - 1)]}`));
      const command = [binary(), "serve", "--config", path, "--log-level", "error"];
      nodes.push({ id, url: `https://127.0.0.1:${ports[id - 1]}`, command });
    }
    const cluster = new Cluster(folder, nodes, { elections: true });
    t.after(() => cluster.stop());
    for (const node of nodes) cluster.begin(node);

    const browser = await startBrowser();
    t.after(() => browser.close());
    // The browser does not know the CA.
    const page = await browser.newPage({ ignoreHTTPSErrors: true });
    page.setDefaultTimeout(PATIENCE_MS);
    const ready = async (/** @type {string} */ url) => {
      for (let attempt = 0; !(await page.request.get(`${url}/readyz`).catch(() => undefined))?.ok(); attempt++) {
        assert.ok(attempt < 300, `${url} is ready`);
        await sleep(100);
      }
    };
    for (const node of nodes) await ready(node.url);

    const docs = await readFile(new URL("../../../docs/operate/security.md", import.meta.url), "utf8");
    const config = docs.split("```" + program)[1].split("```")[0]
      .replace(/db(\d)\.internal:7401/g, (_, id) => `127.0.0.1:${ports[id - 1]}`)
      .replace("*:443", address)
      // A busy machine makes a handshake slow. A killed node refuses at once.
      .replace(/(connect_timeout|timeout connect) \w+/g, "$1 30s")
      .replaceAll("/etc/brama", folder);
    const [crt, key] = [await read("node1.crt"), await read("node1.key")];
    for (const [ending, text] of Object.entries({ crt, key, pem: crt + key, conf: begin + config + end })) {
      await writeFile(join(folder, `proxy.${ending}`), text);
    }
    const proxy = spawn(program, [...flags, "proxy.conf"], { cwd: folder, env, stdio: "inherit" });
    t.after(() => proxy.kill("SIGKILL"));
    await ready(`https://${address}`);

    await page.goto(`https://${address}`);
    await page.getByLabel("Token").fill((await read("admin.token")).trim());
    await page.getByRole("button", { name: "Sign in" }).click();
    await page.getByRole("heading", { name: "No circuit is registered yet" }).waitFor();
    for (const node of nodes) {
      await cluster.kill(node);
      await brama(`register after${node.id} --if-exists keep ${connection} ${address}`);
      await page.getByRole("link", { name: `after${node.id}` }).waitFor();
      cluster.begin(node);
      await ready(node.url);
    }
    await page.getByText("Connection lost").waitFor({ state: "detached" });
  });
}
