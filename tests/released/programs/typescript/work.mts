/** The kinds of work, and the events that they print. */

export type Kind = "returns" | "fails" | "later" | "cleanup" | "getters";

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

  constructor(readonly call: string) {
    this.gate = new Promise((resolve) => (this.release = resolve));
  }

  effect(name: string): void {
    print("effect", { call: this.call, name });
  }

  async work(kind: Kind, signal: AbortSignal): Promise<unknown> {
    print("began", { call: this.call });
    if (kind === "later") return { [Symbol.asyncIterator]: () => ({ next: () => this.fail(signal) }) };
    if (kind === "fails") return this.fail(signal);
    // No signal interrupts a clean-up.
    await (kind === "cleanup" ? this.gate : this.wait(signal));
    if (kind === "getters") throw new GetterError(this);
    return "value";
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
