/** Guards the requests of `fetch`. */

import { isErrored, Readable } from "node:stream";

import { refuseUnknown } from "./base/errors.js";
import { Circuit } from "./circuit.js";
import { inspect } from "./outcome/error-source.js";
import { failureOf, hasFailureStatus, type Judgement, judgeResponse } from "./outcome/response.js";

export interface FetchOptions {
  /** Sends the requests. Default: the global `fetch`. */
  fetch?: typeof fetch | undefined;
  /**
   * Which responses are failures. Default: the statuses 429, and 500 and above. For an adaptive
   * circuit, also 403 with `Retry-After`. Another 4xx fails if the policy has a number for its
   * class.
   */
  isFailure?: ((response: Response) => boolean) | undefined;
  /**
   * Resolves only when the whole body is in memory, so that the circuit's `timeout` covers it.
   * Default: the caller gets the response with its headers, and the call ends with its body.
   */
  awaitBody?: boolean | undefined;
}

/** The `fetch` of another package, such as undici or node-fetch, whose types differ. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- Only `any` fits all responses.
export type OtherFetch = (input: never, init?: never) => Promise<any>;

/**
 * A `fetch` that sends a request if its circuit admits that, and else rejects with a
 * `RejectedError`. Failed responses are still returned. An invalid request, a failing upload and a
 * request that its signal aborts are ignored, unless the reason is a timeout.
 */
export function guardFetch(circuit: Circuit | ((url: URL) => Circuit), options?: FetchOptions): typeof fetch;
export function guardFetch<Fetch extends OtherFetch>(
  circuit: Circuit | ((url: URL) => Circuit),
  options?: Omit<FetchOptions, "fetch" | "isFailure"> & {
    fetch?: Fetch | undefined;
    isFailure?: ((response: Awaited<ReturnType<Fetch>>) => boolean) | undefined;
  },
): Fetch;
export function guardFetch(
  circuit: Circuit | ((url: URL) => Circuit),
  options: FetchOptions = {},
): typeof fetch {
  refuseUnknown(options, ["fetch", "isFailure", "awaitBody"], "guardFetch");
  // The global is read now, so that the result can replace the global `fetch`.
  const { fetch: send = globalThis.fetch, isFailure = hasFailureStatus, awaitBody = false } = options;
  return async (input, init) => {
    const request =
      typeof input === "object" && "url" in input ? input : { url: input, signal: null, body: null };
    // An invalid URL says nothing about the dependency, so it throws before the call begins.
    const url = new URL(request.url);
    const signal = init?.signal === undefined ? request.signal : init.signal;
    const chosen = circuit instanceof Circuit ? circuit : circuit(url);
    const upload = new Upload(init?.body ?? request.body);
    const settings = upload.replacement ? { ...init, body: upload.replacement } : init;
    let onDelivery: (() => void) | undefined;
    let [failed, mistaken] = [false, false];

    const exchange = async (limited?: AbortSignal): Promise<Response> => {
      try {
        const response = await send(input, limited ? { ...settings, signal: limited } : settings);
        failed = isFailure(response);
        // The clone of node-fetch would wait for the reader of the original.
        if (awaitBody && !failed && !(response.body instanceof Readable))
          await receive(response, response.status < 400 ? onDelivery : undefined);
        return response;
      } catch (error) {
        mistaken = upload.failed && !(limited ?? signal)?.aborted;
        throw error;
      }
    };
    const judge = (response: Response): Judgement => {
      if (failed) return failureOf(response);
      return options.isFailure ? undefined : judgeResponse(response, chosen.gate.state);
    };
    const plan = {
      ...chosen.plan,
      wantsSignal: !!chosen.plan.timeouts || chosen.plan.streamTimeout < Infinity,
      isStream: true,
      judge,
      onStart: (deliver: () => void) => void (onDelivery = deliver),
      isMistake: () => mistaken,
    };
    return chosen.run(plan, exchange, { signal });
  };
}

/** Reads a copy of the body to its end. */
async function receive(response: Response, onDelivery: (() => void) | undefined): Promise<void> {
  const reader = response.clone().body?.getReader();
  while (reader && !(await reader.read()).done) onDelivery?.();
}

/** Notices when the body of a request cannot be read. `fetch` reports that like a network error. */
class Upload {
  /** An iterator keeps no error, so `fetch` gets this wrapper of it. */
  readonly replacement: AsyncIterable<Uint8Array> | undefined;
  private threw = false;

  constructor(private readonly body: unknown) {
    const source = Object(body) as object;
    const isIterable = Symbol.asyncIterator in source;
    const isStream = "pipe" in source || "pipeTo" in source;
    this.replacement = isIterable && !isStream ? this.watch(body as AsyncIterable<Uint8Array>) : undefined;
  }

  get failed(): boolean {
    const { body } = this;
    // After a network error, `fetch` itself aborts a stream of Node.js.
    if (body instanceof Readable) return !!body.errored && inspect(body.errored).name !== "AbortError";
    return this.threw || isErrored(body as Readable);
  }

  private async *watch(body: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    try {
      yield* body;
    } catch (error) {
      this.threw = true;
      throw error;
    }
  }
}
