/** The public ways to guard work. */

import { type Circuit, CircuitBreaker, guardFetch } from "../../../../clients/typescript/src/index.js";

/** With `yields`, work that makes progress returns its messages as a stream. */
export type Work = (signal: AbortSignal, yields?: boolean) => unknown;
/** Makes one guarded call. `signal` is that of the caller. */
export type Guard = (work: Work, signal: AbortSignal) => Promise<unknown>;

interface Options {
  readonly timeout: number | false;
  readonly fallback: boolean;
}

interface Way {
  readonly lacks: string[];
  /** The circuit already has the timeout. */
  make(circuit: Circuit, options: Options): Guard;
}

export const WAYS: Record<string, Way> = {
  call: {
    lacks: ["fallback"],
    make: (circuit) => (work, signal) => circuit.call(() => work(signal), { signal }),
  },
  "call-hidden-signal": {
    lacks: ["fallback"],
    make: (circuit) => (work, signal) => circuit.call(() => work(signal)),
  },
  "call-with-signal": {
    lacks: ["fallback"],
    make: (circuit) => (work, signal) => circuit.callWithSignal(work, { signal }),
  },
  thenable: {
    lacks: ["fallback"],
    make: (circuit) => (work, signal) => circuit.call(() => lazily(work, signal), { signal }),
  },
  generator: {
    lacks: ["later"],
    make: (circuit, options) => fire(new CircuitBreaker(generate, settings(circuit, options)), options),
  },
  breaker: {
    lacks: [],
    make: (circuit, options) => fire(new CircuitBreaker(perform, settings(circuit, options)), options),
  },
  "breaker-with-signal": {
    lacks: [],
    make(circuit, options) {
      const action = (own: AbortSignal, work: Work, signal: AbortSignal): unknown =>
        work(AbortSignal.any([own, signal]));
      return fire(CircuitBreaker.withSignal(action, settings(circuit, options)), options);
    },
  },
  acquire: {
    lacks: ["timeout", "fallback", "later"],
    make: (circuit) => async (work, signal) => {
      const call = await circuit.acquire({ signal });
      try {
        const value = await work(signal);
        call.succeed();
        return value;
      } catch (error) {
        if (error instanceof Error && error.name === "AbortError") call.cancel();
        else call.fail(error);
        throw error;
      }
    },
  },
  fetch: {
    lacks: ["fallback"],
    make: (circuit) => async (work, signal) => {
      // The work takes the place of the request, so nothing is sent.
      const send = async (_: string, init?: { signal: AbortSignal }): Promise<object> => ({
        status: 200,
        value: await work(init?.signal ?? new AbortController().signal),
      });
      const response = await guardFetch(circuit, { fetch: send })("http://127.0.0.1/", { signal });
      return "value" in response ? response.value : response;
    },
  },
};

/** Reads a stream to its end, and gives its last item. Any other result stays as it is. */
export async function consume(result: unknown): Promise<unknown> {
  if (!isStream(result)) return result;
  let last: unknown;
  for await (const item of result) last = item;
  return last;
}

function isStream(value: unknown): value is AsyncIterable<unknown> {
  return Symbol.asyncIterator in (Object(value) as object);
}

function settings(
  { client, name }: Circuit,
  { timeout }: Options,
): Pick<Circuit, "client" | "name"> & Pick<Options, "timeout"> {
  return { client, name, timeout };
}

function fire(breaker: CircuitBreaker<[Work, AbortSignal]>, { fallback }: Options): Guard {
  if (fallback) {
    breaker.fallback((_, signal) => {
      signal.throwIfAborted();
      return "fallback";
    });
  }
  return (work, signal) => breaker.fire(work, signal);
}

function perform(work: Work, signal: AbortSignal): unknown {
  return work(signal);
}

function generate(work: Work, signal: AbortSignal): unknown {
  return (async function* () {
    const result = await work(signal, true);
    if (isStream(result)) yield* result;
    else yield result;
  })();
}

/** Like a query of Knex, it begins when it is awaited. */
function lazily(work: Work, signal: AbortSignal): PromiseLike<unknown> {
  return { then: (onValue, onError) => Promise.resolve(work(signal)).then(onValue, onError) };
}
