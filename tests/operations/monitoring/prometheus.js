// A real Prometheus, and queries to it.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { freePorts } from "../dashboard/cluster.js";

/** Some alerts need a minute of the fault. */
const TIMEOUT_MS = 120_000;

export class Prometheus {
  /**
   * @param {import("node:child_process").ChildProcess} process
   * @param {string} url
   */
  constructor(process, url) {
    this.process = process;
    this.url = url;
  }

  /**
   * Starts it with prometheus.yml and alerts.yml of a folder. In these files, the intervals and the
   * waiting times of alerts become a second, and the alert of an incident outlasts it by 5 seconds.
   * @param {string} folder
   */
  static async start(folder) {
    for (const file of [join(folder, "prometheus.yml"), join(folder, "alerts.yml")]) {
      const text = (await readFile(file, "utf8")).replaceAll(/(_interval| for): \w+/g, "$1: 1s");
      await writeFile(file, text.replaceAll("offset 30s", "offset 1s").replaceAll(":min[5m]", ":min[5s]"));
    }
    const address = `127.0.0.1:${(await freePorts(1))[0]}`;
    const flags = [`--config.file=${folder}/prometheus.yml`, `--storage.tsdb.path=${folder}/prometheus-data`];
    flags.push(`--web.listen-address=${address}`, "--log.level=error", "--rules.alert.resend-delay=1s");
    return new Prometheus(spawn("prometheus", flags, { stdio: ["ignore", "ignore", "inherit"] }), `http://${address}`);
  }

  async stop() {
    if (this.process.kill("SIGKILL")) await once(this.process, "exit");
  }

  /**
   * @param {string} expression
   * @returns {Promise<{ metric: Record<string, string>, value: [number, string] }[]>}
   */
  async query(expression) {
    return (await this.#get(`query?${new URLSearchParams({ query: expression })}`)).result;
  }

  /**
   * The alerts with this name that fire.
   * @param {string} name
   */
  async firing(name) {
    /** @type {{ alerts: { state: string, labels: Record<string, string>, annotations: Record<string, string> }[] }} */
    const { alerts } = await this.#get("alerts");
    return alerts.filter(({ state, labels }) => state === "firing" && labels.alertname === name);
  }

  /** @param {string} path */
  async #get(path) {
    const { status, error, data } = await (await fetch(`${this.url}/api/v1/${path}`)).json();
    assert.equal(status, "success", `${path}: ${error}`);
    return data;
  }
}

/**
 * Waits until this is true.
 * @param {string} what
 * @param {() => Promise<boolean>} condition
 */
export async function until(what, condition) {
  const deadline = Date.now() + TIMEOUT_MS;
  while (!(await condition().catch(() => false))) {
    assert.ok(Date.now() < deadline, `timeout: ${what}`);
    await sleep(250);
  }
}
