/** A node from `brama init`, and programs in processes of their own. */

import assert from "node:assert/strict";
import { type ChildProcessByStdio, execFileSync, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import { request } from "node:https";
import { type AddressInfo, createServer, type Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import { json } from "node:stream/consumers";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import type { Circuit, ClientOptions } from "../src/index.js";

export const HOST = "127.0.0.1";
export const TEST_TIMEOUT = 40_000;
/** With these settings, a busy machine does not make a client decide offline. */
export const LONG_TIMEOUTS = {
  timeout: TEST_TIMEOUT,
  acquireTimeout: TEST_TIMEOUT,
  unreachableAfter: 2 * TEST_TIMEOUT,
};

/** `check released-readme` names the folder of the last release. */
export function readme(): string {
  return readFileSync(join(process.env.README_FOLDER ?? join(__dirname, "../.."), "README.md"), "utf8");
}

const program = process.env.BRAMA_BIN ?? "brama";
for (const name of Object.keys(process.env)) {
  if (name.startsWith("BRAMA_")) Reflect.deleteProperty(process.env, name);
}

const cleanups: (() => unknown)[] = [];
after(async () => {
  for (const cleanup of cleanups.reverse()) await cleanup();
});

export async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = performance.now() + TEST_TIMEOUT;
  while (!(await condition())) {
    assert(performance.now() < deadline, `still false: ${condition.toString()}`);
    await sleep(20);
  }
}

export async function totals(circuit: Circuit): Promise<number[]> {
  const { successes, failures, ignored, rejected } = await circuit.status();
  return [successes, failures, ignored, rejected];
}

/** Blocks the event loop. */
export function block(milliseconds: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds);
}

export function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), "brama-"));
  cleanups.push(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/** Gives `host:port`. The server does not keep the test alive. */
export async function listen(server: Server): Promise<string> {
  server.on("connection", (socket) => socket.unref());
  await once(server.listen(0, HOST).unref(), "listening");
  return `${HOST}:${(server.address() as AddressInfo).port}`;
}

/** A port that is free, as is the tenth after it. UDP sockets mark both, as in tests/harness. */
export async function reservePort(): Promise<number> {
  for (let attempt = 0; attempt < 1000; attempt++) {
    const first = randomInt(7_500, 9_980); // below those of `brama dev --free-ports`
    try {
      for (const port of [first, first + 10]) {
        const mark = createSocket("udp4").unref();
        cleanups.push(() => mark.close());
        await once(mark.bind(port, HOST), "listening");
        const trial = createServer().listen(port, HOST);
        await once(trial, "listening");
        await once(trial.close(), "close");
      }
      return first;
    } catch {
      // Somebody else has one of them.
    }
  }
  throw new Error("there is no free port");
}

export interface CircuitStatus {
  state: string;
  failure_count: number;
  policy: Record<string, unknown>;
  totals: Record<string, number>;
}

/** One node with TLS and tokens. It ends after the tests of the file. */
export class Cluster {
  readonly options: ClientOptions;
  readonly environment: Record<string, string>;

  private constructor(
    private readonly port: number,
    private readonly ca: string,
    private readonly tokenFile: string,
  ) {
    const endpoints = `${HOST}:${port}`;
    this.options = { endpoints, ca, tokenFile, ...LONG_TIMEOUTS };
    this.environment = { BRAMA_ENDPOINTS: endpoints, BRAMA_CA: ca, BRAMA_TOKEN_FILE: tokenFile };
  }

  static async start(): Promise<Cluster> {
    const [folder, port] = [temporaryFolder(), await reservePort()];
    execFileSync(program, ["init", folder, "--port", `${port}`, "--host", HOST]);
    const serve = ["serve", "--config", join(folder, "node1.toml"), "--log-level", "error"];
    const node = spawn(program, serve, { stdio: ["ignore", "ignore", "inherit"] });
    const exit = once(node, "exit");
    cleanups.push(() => node.kill("SIGKILL") && exit);
    const cluster = new Cluster(port, join(folder, "ca.crt"), join(folder, "admin.token"));
    await until(() => cluster.hasQuorum().catch(() => false));
    return cluster;
  }

  async send(path: string, body?: object): Promise<IncomingMessage> {
    const token = readFileSync(this.tokenFile, "utf8").trim();
    const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
    const options = { host: HOST, port: this.port, ca: readFileSync(this.ca), agent: false, path, headers };
    const sent = request({ ...options, method: body ? "POST" : "GET" }).end(body && JSON.stringify(body));
    return ((await once(sent, "response")) as [IncomingMessage])[0];
  }

  async request(path: string, body?: object): Promise<Record<string, unknown>> {
    return (await json(await this.send(path, body))) as Record<string, unknown>;
  }

  async circuit(name: string): Promise<CircuitStatus | undefined> {
    return (await this.request(`/v1/circuits/${name}`)).circuit as CircuitStatus | undefined;
  }

  private async hasQuorum(): Promise<boolean> {
    return (await this.request("/v1/client/sync", {})).has_quorum === true;
  }
}

/** An ES module in a process of its own, with the package as `brama`. It is killed if it hangs. */
export class Program {
  readonly process: ChildProcessByStdio<Writable, Readable, null>;
  /** The exit code. An unhandled rejection gives 1, and a top-level `await` that never ends 13. */
  readonly exit: Promise<unknown>;
  private readonly lines: AsyncIterator<string, undefined>;

  constructor(source: string, environment: Record<string, string> = {}) {
    const header = `import * as brama from ${JSON.stringify(join(__dirname, "../src/index.js"))};`;
    this.process = spawn(process.execPath, ["--input-type=module", "--eval", `${header}\n${source}`], {
      env: { ...process.env, ...environment },
      stdio: ["pipe", "pipe", "inherit"],
      timeout: 2 * TEST_TIMEOUT,
      killSignal: "SIGKILL",
    });
    cleanups.push(() => this.process.kill("SIGKILL"));
    this.exit = once(this.process, "exit").then(([code]: unknown[]) => code);
    this.lines = createInterface({ input: this.process.stdout })[Symbol.asyncIterator]();
  }

  async line(): Promise<string | undefined> {
    return (await this.lines.next()).value;
  }
}
