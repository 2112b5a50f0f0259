/** HTTP with the nodes: requests, streams of events, and the choice of the next node. */

import { Agent, type IncomingMessage, request } from "node:http";
import type { Socket } from "node:net";

import type { Context } from "./context.js";
import { dial, dialDelay } from "./dialer.js";
import { ClusterError, messageOf } from "./errors.js";
import type { Endpoint } from "./settings.js";
import { between, later, now, Signal } from "./time.js";

const MAX_IDLE = 30_000;
const MAX_MESSAGE = 16 << 20;
/** After a blocked event loop, timers run before the input that has arrived meanwhile. */
const GRACE = 10;

/** One request or stream at a time. All failures are a `ClusterError`. */
export class Connection {
  /** Attempts that have failed in a row. The owner resets it. */
  failures = 0;
  /** How long a stream may be silent. */
  silence = 0;
  private link: { socket: Socket; agent: Agent; usedAt: number } | undefined;
  private timer: NodeJS.Timeout | undefined;
  private token = "";
  private closed = false;
  private readonly closing = new Signal();

  constructor(
    private readonly context: Context,
    public node = context.nodes.preferred,
  ) {
    context.connections.add(this);
  }

  use(node: Endpoint): void {
    if (node !== this.node) this.disconnect();
    this.node = node;
  }

  /** Chooses the next node, and pauses after each round, but not beyond `deadline`. */
  async failOver(error: ClusterError, deadline = Infinity): Promise<void> {
    const { context } = this;
    context.explain(error);
    // If all clients of a crowded node left it during an election, they would overload the next.
    const stays =
      context.patience > 0 && error.reason === "NO_LEADER" && this.node === context.nodes.streaming;
    if (!stays) this.use(context.nodes.after(this.node));
    const rounds = ++this.failures / (stays ? 1 : context.nodes.count);
    let pause = Number.isInteger(rounds) ? Math.min(10 * 2 ** rounds, 500) * between(0.5, 1) : 0;
    if ([401, 403, 404, 501].includes(error.status) && !this.reloadToken()) pause = 1000;
    if (pause > 0) await this.pause(Math.min(pause, deadline - now()));
  }

  /** Ends early when the connection is closed. */
  async pause(delay: number): Promise<void> {
    if (!this.closed && delay > 0) await this.closing.wait(delay);
  }

  /** Makes one attempt: a POST, or without a body a GET. */
  async request<T>(path: string, body: object | undefined, timeout: number): Promise<T> {
    try {
      const answer = decode(await readAll(await this.exchange(path, body, timeout)));
      if (this.link) this.link.usedAt = now();
      return answer as T;
    } catch (error) {
      throw this.broken(error, "OUTCOME_UNKNOWN");
    } finally {
      clearTimeout(this.timer);
    }
  }

  /** Gives the ids and data of server-sent events. Their end is a `ClusterError`, too. */
  async *stream<T>(path: string, body?: object): AsyncGenerator<[id: string, data: T], never> {
    try {
      const response = await this.exchange(path, body, this.context.attemptTimeout);
      const fields = new Map<string, string>();
      let rest = "";
      for await (const chunk of response.setEncoding("utf8") as AsyncIterable<string>) {
        clearTimeout(this.timer);
        const lines = (rest + chunk).split("\n");
        rest = lines.pop() ?? "";
        if (rest.length > MAX_MESSAGE) throw new Error("a message is too long");
        for (const line of lines) {
          const name = /^(id|event|data):/.exec(line)?.[1];
          if (name) fields.set(name, line.slice(name.length + 1).trim());
          if (line.trim()) continue;
          const data = fields.get("data");
          if (data && fields.get("event") === "problem") throw this.problem(data, 0);
          if (data) yield [fields.get("id") ?? "", decode(data) as T];
          if (this.closed) throw new Error("the stream was closed");
          fields.clear();
        }
        this.limit(this.silence);
      }
      throw new Error("the stream has ended");
    } catch (error) {
      throw this.broken(error, "OUTCOME_UNKNOWN");
    } finally {
      this.disconnect();
    }
  }

  /** Fails the running request, and all later ones. */
  close(): void {
    this.closed = true;
    this.context.connections.delete(this);
    this.closing.notify();
    this.disconnect();
  }

  private disconnect(): void {
    clearTimeout(this.timer);
    this.link?.socket.destroy();
    this.link = undefined;
  }

  private limit(delay: number): void {
    clearTimeout(this.timer);
    this.timer = later(delay, () => {
      this.timer = later(GRACE, () => this.link?.socket.destroy(new Error("no answer in time")));
    });
  }

  private async exchange(path: string, body: object | undefined, timeout: number): Promise<IncomingMessage> {
    const agent = await this.connect(now() + timeout).catch((error: unknown) => {
      throw this.broken(error, "NOT_CONNECTED");
    });
    const headers: Record<string, string> = { "Content-Type": "application/json" };
    if (this.token) headers.Authorization = `Bearer ${this.token}`;
    const { host, port } = this.node;
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request({ agent, host, port, path, method: body ? "POST" : "GET", headers }, resolve)
        .on("socket", (socket) => socket.unref())
        .on("error", reject)
        .end(body && JSON.stringify(body));
    });
    if (response.statusCode !== 200) throw this.problem(await readAll(response), response.statusCode ?? 0);
    return response;
  }

  /** Starts the timer of the attempt, and gives an agent whose only socket is connected. */
  private async connect(deadline: number): Promise<Agent> {
    if (this.link?.socket.writable && now() < this.link.usedAt + MAX_IDLE) {
      this.limit(deadline - now());
      return this.link.agent;
    }
    this.disconnect();
    while (!this.closed && dialDelay() > 0 && now() < deadline) await this.pause(dialDelay());
    if (this.closed) throw new Error("the client is closed");
    if (dialDelay() > 0) throw new Error("no connection in time");
    this.reloadToken();
    const context = this.node.tls ? this.context.settings.readTls() : undefined;
    const socket = dial(this.node, context, this.context.attemptTimeout).unref();
    const agent = Object.assign(new Agent({ keepAlive: true, maxSockets: 1 }), {
      createConnection: () => socket,
    });
    this.link = { socket, agent, usedAt: now() };
    this.limit(deadline - now());
    await new Promise((resolve, reject) => {
      socket.once(context ? "secureConnect" : "connect", resolve);
      socket.once("close", () => reject(socket.errored ?? new Error("the connection was closed")));
    });
    // The process can have been stopped meanwhile. Then the outcomes in the request are old.
    if (now() > deadline + GRACE) throw new Error("no connection in time");
    return agent;
  }

  /** Returns whether the token has changed. */
  private reloadToken(): boolean {
    const previous = this.token;
    try {
      this.token = this.context.settings.readToken() || previous;
    } catch (error) {
      this.context.log.warn("the client keeps its token", messageOf(error));
    }
    return this.token !== previous;
  }

  private broken(error: unknown, reason: string): ClusterError {
    if (error instanceof ClusterError) return error;
    const cause = this.link?.socket.errored ?? error;
    this.disconnect();
    return new ClusterError(`${this.node.label}: ${messageOf(cause)}`, reason, 0, cause);
  }

  private problem(text: string, status: number): ClusterError {
    let problem: { detail?: string; reason?: string; status?: number } = {};
    try {
      problem = decode(text);
    } catch {
      // The errors of proxies are no JSON.
    }
    const message = `${this.node.label}: ${problem.detail ?? `HTTP status ${status}`}`;
    return new ClusterError(message, problem.reason ?? "", status || problem.status);
  }
}

async function readAll(response: IncomingMessage): Promise<string> {
  let text = "";
  for await (const chunk of response.setEncoding("utf8") as AsyncIterable<string>) {
    text += chunk;
    if (text.length > MAX_MESSAGE) throw new Error("the response is too long");
  }
  return text;
}

function decode(text: string): object {
  const value: unknown = JSON.parse(text, (_, field: unknown) => field ?? undefined);
  if (typeof value !== "object" || value === null) throw new Error("the response is no JSON object");
  return value;
}
