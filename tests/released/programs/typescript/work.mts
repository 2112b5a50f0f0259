/** The kinds of work, and the events that they print. */

import { SHAPES } from "./shapes.mjs";
import { consume } from "./ways.mjs";

export type Kind = "returns" | "fails" | "later" | "cleanup" | "getters" | "progress" | "raises";

export function print(event: string, fields: object): void {
  process.stdout.write(`${JSON.stringify({ event, ...fields })}\n`);
}

export class WorkError extends Error {}

/** The rejection of a getter's promise. */
export class UnreadableBody extends Error {
  constructor(readonly job: Job) {
    super("the body is no JSON");
  }
}

class GetterError extends WorkError {
  constructor(job: Job) {
    super("unavailable");
    const readBody = (): Promise<never> => Promise.reject(new UnreadableBody(job));
    const getters = {
      status: () => 503,
      code: () => "unavailable",
      headers: () => ({}),
      details: () => "details",
      data: readBody,
      body: readBody,
      response: () => undefined,
    };
    for (const [name, value] of Object.entries(getters)) {
      Object.defineProperty(this, name, {
        get() {
          job.effect(name);
          return value();
        },
      });
    }
  }
}

/** One call of the runner. */
export class Job {
  /** Aborts the signal of the caller. */
  readonly controller = new AbortController();
  private readonly gate: Promise<void>;
  release!: () => void;
  /** Gives the work a message, if it waits for one. */
  feed?: () => void;
  raised?: unknown;

  constructor(
    readonly call: string,
    private readonly shape: string,
  ) {
    this.gate = new Promise((resolve) => (this.release = resolve));
  }

  effect(name: string): void {
    print("effect", { call: this.call, name });
  }

  async work(kind: Kind, signal: AbortSignal, yields = false): Promise<unknown> {
    print("began", { call: this.call });
    if (kind === "progress") return yields ? this.messages(signal) : consume(this.messages(signal));
    if (kind === "later") return { [Symbol.asyncIterator]: () => ({ next: () => this.fail(signal) }) };
    if (kind === "fails") return this.fail(signal);
    // No signal interrupts a clean-up.
    await (kind === "cleanup" ? this.gate : this.wait(signal));
    if (kind === "getters") throw new GetterError(this);
    return kind === "raises" ? this.raise() : "value";
  }

  private raise(): unknown {
    const made = SHAPES[this.shape]?.((name) => this.effect(name));
    if (!(made instanceof Error)) return made;
    this.raised = made;
    throw made;
  }

  private async *messages(signal: AbortSignal): AsyncGenerator<string> {
    const end = this.wait(signal).then(() => false);
    while (await Promise.race([end, new Promise((resolve) => (this.feed = () => resolve(true)))])) {
      yield "message";
    }
    yield "value";
  }

  private async fail(signal: AbortSignal): Promise<never> {
    await this.wait(signal);
    throw new WorkError("broken");
  }

  /** Like `fetch`, it rejects with the reason of the signal. */
  private async wait(signal: AbortSignal): Promise<void> {
    const aborted = new Promise((resolve) => signal.addEventListener("abort", resolve));
    if (!signal.aborted) await Promise.race([this.gate, aborted]);
    if (signal.aborted) this.effect("cancelled");
    signal.throwIfAborted();
  }
}
