// A real Alertmanager with config/prometheus/alertmanager.yml, and its receivers on loopback.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFile, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { join } from "node:path";
import { json } from "node:stream/consumers";

import { freePorts } from "../dashboard/cluster.js";

export const ROUTING_KEY = "0123456789abcdef0123456789abcdef";

export class Alertmanager {
  /** The bodies that PagerDuty and Slack would have got. @type {Record<"pagerduty" | "slack", any[]>} */
  received = { pagerduty: [], slack: [] };
  address = "";
  #receiver = createServer(async (request, response) => {
    const isSlack = request.url === "/slack";
    this.received[isSlack ? "slack" : "pagerduty"].push(await json(request));
    response.writeHead(isSlack ? 200 : 202).end(isSlack ? "ok" : '{"status":"success"}');
  });
  /** @type {import("node:child_process").ChildProcess | undefined} */
  #process;

  /**
   * Starts it as docs/reference/metrics.md says. Alerts wait for a second to be grouped.
   * @param {string} folder Its working directory.
   */
  async start(folder) {
    await once(this.#receiver.listen(0, "127.0.0.1"), "listening");
    const url = `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (this.#receiver.address()).port}`;
    const original = await readFile(new URL("../../../config/prometheus/alertmanager.yml", import.meta.url), "utf8");
    const config = original.replace("https://events.pagerduty.com", url).replaceAll(/(group_wait|group_interval): \w+/g, "$1: 1s");
    assert.ok(config.includes(`pagerduty_url: ${url}/`) && !config.includes("https:"), "all receivers are on loopback");
    await writeFile(join(folder, "alertmanager.yml"), config);
    await writeFile(join(folder, "pagerduty.key"), `${ROUTING_KEY}\n`);
    await writeFile(join(folder, "slack.url"), `${url}/slack\n`);
    this.address = `127.0.0.1:${(await freePorts(1))[0]}`;
    const flags = ["--config.file=alertmanager.yml", "--storage.path=alertmanager-data", `--web.listen-address=${this.address}`];
    flags.push("--cluster.listen-address=", "--log.level=error");
    this.#process = spawn("prometheus-alertmanager", flags, { cwd: folder, stdio: ["ignore", "ignore", "inherit"] });
  }

  async stop() {
    if (this.#process?.kill("SIGKILL")) await once(this.#process, "exit");
    this.#receiver.close();
  }
}
