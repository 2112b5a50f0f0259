// Nodes as processes of `brama`, and requests to them.

import { execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

/** How long a test waits for what must happen. */
export const PATIENCE_MS = 40_000;

/**
 * @typedef Node
 * @property {number} id
 * @property {string} url
 * @property {string[]} command
 * @property {Record<string, string>} [variables]
 * @property {import("node:child_process").ChildProcess} [process]
 *
 * @typedef Special What is special about a node.
 * @property {string[]} [flags]
 * @property {string[]} [prefix] A command that starts the node, with its arguments.
 * @property {Record<string, string>} [variables]
 */

export class Cluster {
  /**
   * @param {string} folder For the data.
   * @param {Node[]} nodes
   * @param {{ elections?: boolean }} [options] Without `elections`, no wait of a test outlasts an
   *   election timeout. With them, a lost leader is replaced in seconds.
   */
  constructor(folder, nodes, { elections = false } = {}) {
    this.folder = folder;
    this.nodes = nodes;
    const [min, max] = elections ? [2, 3] : [45, 60];
    const settings = [`election_timeout_min=${min}s`, `election_timeout_max=${max}s`, "heartbeat_interval=300ms"];
    this.timing = settings.map((setting) => `--set=raft.${setting}`);
  }

  /**
   * Starts three nodes, or `size` of them, and waits until they are ready.
   * @param {(id: number) => Special} [special]
   * @param {{ elections?: boolean, size?: number, backup?: string }} [options] A single node can
   *   begin with a `backup`.
   */
  static async start(special = () => ({}), options = {}) {
    const folder = await mkdtemp(join(tmpdir(), "brama-dashboard-"));
    const ports = await freePorts(6);
    const ids = [1, 2, 3].slice(0, options.size);
    const members = ids.map((id) => `${id}=127.0.0.1:${ports[id + 2]}`).join(",");
    const nodes = ids.map((id) => {
      const client = `127.0.0.1:${ports[id - 1]}`;
      const flags = ["serve", "--id", String(id), "--data-dir", join(folder, `node${id}`), "--client-listen", client];
      flags.push("--peer-listen", `127.0.0.1:${ports[id + 2]}`, "--members", members, "--log-level", "warn");
      const { flags: more = [], prefix = [], variables } = special(id);
      return { id, url: `http://${client}`, command: [...prefix, binary(), ...flags, ...more], variables };
    });
    if (options.backup) await promisify(execFile)(binary(), ["restore", options.backup, ...nodes[0].command.slice(2)]);
    const cluster = new Cluster(folder, nodes, options);
    for (const node of nodes) cluster.begin(node);
    await Promise.all(nodes.map((node) => cluster.ready(node)));
    return cluster;
  }

  /** @param {Node} node */
  begin(node) {
    // A node takes every BRAMA_ variable for a setting.
    const variables = Object.entries(process.env).filter(([key]) => !key.startsWith("BRAMA_"));
    const env = { ...Object.fromEntries(variables), ...node.variables };
    const [program, ...flags] = node.command;
    node.process = spawn(program, [...flags, ...this.timing], { env, stdio: ["ignore", "ignore", "inherit"] });
  }

  /** @param {Node} node */
  async ready(node) {
    const deadline = Date.now() + PATIENCE_MS;
    for (;;) {
      const answer = await fetch(`${node.url}/readyz`).catch(() => undefined);
      if (answer?.ok) return;
      if (Date.now() > deadline) throw new Error(`node ${node.id} is not ready`);
      await sleep(50);
    }
  }

  /** @param {Node} node */
  async kill(node) {
    const process = node.process;
    if (!process || process.exitCode !== null || process.signalCode !== null) return;
    const ended = once(process, "exit");
    process.kill("SIGKILL");
    await ended;
  }

  async stop() {
    await Promise.all(this.nodes.map((node) => this.kill(node)));
    await rm(this.folder, { recursive: true, force: true });
  }

  /**
   * Sends a request to a node, and returns the JSON of its answer.
   * @param {string} method
   * @param {string} path
   * @param {object} [body]
   * @param {number} [node] The index of the node.
   */
  async request(method, path, body, node = Math.min(1, this.nodes.length - 1)) {
    const json = { headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
    const response = await fetch(this.nodes[node].url + path, { method, ...(body && json) });
    const answer = await response.json();
    if (!response.ok) throw new Error(`${method} ${path}: ${JSON.stringify(answer)}`);
    return answer;
  }

  /**
   * Registers a circuit.
   * @param {{ scope?: string, identifier: string }} name
   * @param {object} [more]
   */
  register(name, more = {}) {
    return this.request("POST", "/v1/circuits", { name, ...more });
  }
}

/**
 * Free ports in a row, by default enough for `brama init --port`. They are below the ports that the
 * system gives to connections. UDP sockets mark them until this process ends, as in tests/harness.
 */
export async function freePorts(count = 13) {
  for (let attempt = 1; ; attempt++) {
    const first = randomInt(7_500, 9_980);
    const ports = Array.from({ length: count }, (_, i) => first + i);
    const marks = ports.map(() => createSocket("udp4").unref());
    try {
      for (const [i, port] of ports.entries()) {
        await once(marks[i].bind(port, "127.0.0.1"), "listening");
        const trial = createServer().listen(port, "127.0.0.1");
        await once(trial, "listening");
        await once(trial.close(), "close");
      }
      return ports;
    } catch (error) {
      for (const mark of marks) mark.close();
      if (attempt === 1_000) throw error;
    }
  }
}

/** The binary to test. */
export function binary() {
  const path = process.env.BRAMA_BIN;
  if (!path) throw new Error("set BRAMA_BIN to the path of the binary, or use tests/operations/dashboard/run");
  return path;
}
