/** Talks to the nodes: requests, streams of events, and the choice of the next node. */

import { ClusterError, messageOf } from "../base/errors.js";
import { between, cancel, later, now, Signal } from "../base/time.js";
import type { TransportContext } from "./context.js";
import { dial, dialDelay, SilenceError } from "./dialer.js";
import { HttpLink, type HttpResponse } from "./http.js";
import type { Node } from "./nodes.js";
import { readTls } from "./tls.js";

const MAX_IDLE = 30_000;
const MAX_MESSAGE = 16 << 20;
/** After a blocked event loop, timers run before the input that has arrived meanwhile. */
const GRACE = 10;

/** An attempt was given up for the preferred node. */
class AbandonedError extends SilenceError {}

/** One request or stream at a time. All failures are a `ClusterError`. */
export class Connection {
  /** The attempts that have failed in a row. The owner resets this count. */
  failures = 0;
  /** How long a stream may be silent. */
  silence = 0;
  /** Since when a `Sync` or a `Watch` waits for the node, and not for this process. */
  waitsSince = Infinity;
  /** Whether the request is a `Sync` or a `Watch`. Others can be commands, which are sent once. */
  private isRepeatable = false;
  private link: { http: HttpLink; usedAt: number } | undefined;
  private timer: NodeJS.Timeout | undefined;
  private token = "";
  private closed = false;
  private readonly closing = new Signal();

  constructor(
    private readonly context: TransportContext,
    public node = context.nodes.preferred,
  ) {
    context.connections.add(this);
  }

  use(node: Node): void {
    if (node !== this.node) this.disconnect();
    this.node = node;
  }

  /** Chooses the next node, and pauses after each round, but not beyond `deadline`. */
  async failOver(error: ClusterError, deadline = Infinity): Promise<void> {
    const { context } = this;
    if (error.cause instanceof AbandonedError) return this.use(context.nodes.preferred);
    context.explain(error);
    // If all clients of a busy node left it during an election, they would overload the next.
    const stays =
      context.extraWait > 0 && error.reason === "NO_LEADER" && this.node === context.nodes.streaming;
    if (!stays) this.use(context.nodes.after(this.node));
    const rounds = ++this.failures / (stays ? 1 : context.nodes.count);
    let pause = Number.isInteger(rounds) ? Math.min(10 * 2 ** rounds, 500) * between(0.5, 1) : 0;
    if ([401, 403, 404, 501].includes(error.status) && !this.reloadToken()) pause = 1000;
    if (pause > 0) await this.pause(Math.min(pause, deadline - now()));
  }

  /** Waits for `delay`, or until the connection is closed. */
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
      cancel(this.timer);
    }
  }

  /** Gives the ids and data of server-sent events. Their end is a `ClusterError`, too. */
  async *stream<T>(path: string, body?: object): AsyncGenerator<[id: string, data: T], never> {
    try {
      const response = await this.exchange(path, body, this.context.attemptTimeout);
      const fields = new Map<string, string>();
      let rest = "";
      for await (const chunk of response.body) {
        cancel(this.timer);
        const lines = chunk.split("\n");
        lines[0] = rest + (lines[0] ?? "");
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

  /** Fails a `Sync` or a `Watch` without an answer. `failOver` then chooses the preferred node. */
  abandon(): void {
    if (this.waitsSince < Infinity)
      this.link?.http.socket.destroy(new AbandonedError("another node has answered first"));
  }

  /** Fails the running request, and all later ones. */
  close(): void {
    this.closed = true;
    this.context.connections.delete(this);
    this.closing.notify();
    this.disconnect();
  }

  private disconnect(): void {
    cancel(this.timer);
    this.link?.http.socket.destroy();
    this.link = undefined;
  }

  private limit(delay: number): void {
    cancel(this.timer);
    this.timer = later(delay, () => {
      this.timer = later(GRACE, () => this.link?.http.socket.destroy(new SilenceError("no answer in time")));
    });
  }

  private async exchange(path: string, json: object | undefined, timeout: number): Promise<HttpResponse> {
    const { node, context } = this;
    const used = this.link?.http;
    let http: HttpLink | undefined;
    let response: HttpResponse;
    this.isRepeatable = path.startsWith("/v1/client/");
    try {
      http = await this.connect(now() + timeout);
      const body = json && JSON.stringify(json);
      if (this.isRepeatable) this.waitsSince = now();
      context.startedAt ||= now();
      response = await http.send({ authority: node.endpoint.label, path, token: this.token, body });
    } catch (error) {
      // A node can close an idle connection at any time, which says nothing against it.
      const isNew = !http || http !== used;
      const failure = this.broken(error, http ? "OUTCOME_UNKNOWN" : "NOT_CONNECTED");
      if (isNew && !this.closed) context.nodes.note(node, !(error instanceof SilenceError));
      throw failure;
    } finally {
      this.waitsSince = Infinity;
    }
    context.nodes.note(node, false);
    if (response.status !== 200) throw this.problem(await readAll(response), response.status);
    return response;
  }

  /** Starts the timer of the attempt, and connects if necessary. */
  private async connect(deadline: number): Promise<HttpLink> {
    if (this.link?.http.isIdle && now() < this.link.usedAt + MAX_IDLE) {
      this.limit(deadline - now());
      return this.link.http;
    }
    this.disconnect();
    while (!this.closed && dialDelay() > 0 && now() < deadline) await this.pause(dialDelay());
    if (this.closed) throw new Error("the client is closed");
    if (dialDelay() > 0) throw new SilenceError("no connection in time");
    this.reloadToken();
    const { node } = this;
    const { settings, nodes, attemptTimeout } = this.context;
    const tls = node.endpoint.tls ? readTls(settings) : undefined;
    const socket = dial(
      node.endpoint,
      (addresses) => nodes.choose(node, addresses),
      tls,
      attemptTimeout,
    ).unref();
    const http = new HttpLink(socket);
    this.link = { http, usedAt: now() };
    if (this.isRepeatable) this.waitsSince = now();
    this.limit(deadline - now());
    await new Promise((resolve, reject) => {
      socket.once(tls ? "secureConnect" : "connect", resolve);
      socket.once("close", () => reject(socket.errored ?? new Error("the connection was closed")));
    });
    // The process can have been stopped meanwhile. Then the outcomes in the request are old.
    if (now() > deadline + GRACE) throw new SilenceError("no connection in time");
    return http;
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
    const cause = this.link?.http.socket.errored ?? error;
    this.disconnect();
    return new ClusterError(`${this.node.endpoint.label}: ${messageOf(cause)}`, reason, 0, cause);
  }

  private problem(text: string, status: number): ClusterError {
    let problem: { detail?: string; reason?: string; status?: number } = {};
    try {
      problem = decode(text);
    } catch {
      // The errors of proxies are no JSON. Their pages of HTML explain nothing.
      if (/^\s*[^\s<]/.test(text))
        problem = { detail: `HTTP status ${status}: ${this.context.redact(text)}` };
    }
    const message = `${this.node.endpoint.label}: ${problem.detail ?? `HTTP status ${status}`}`;
    return new ClusterError(message, problem.reason ?? "", status || problem.status);
  }
}

async function readAll(response: HttpResponse): Promise<string> {
  let text = "";
  for await (const chunk of response.body) {
    text += chunk;
    if (text.length > MAX_MESSAGE) throw new Error("the response is too long");
  }
  return text;
}

function decode(text: string): object {
  // `null` means that a field is not set. A reviver makes parsing several times slower.
  const reviver = text.includes("null")
    ? (_: string, field: unknown): unknown => field ?? undefined
    : undefined;
  const value: unknown = JSON.parse(text, reviver);
  if (typeof value !== "object" || value === null) throw new Error("the response is not a JSON object");
  return value;
}
