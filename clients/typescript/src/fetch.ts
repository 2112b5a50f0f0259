/** Guards the requests of `fetch`. */

import { Circuit } from "./circuit.js";
import { refuseUnknown } from "./errors.js";
import { isTimeout, parseRetryAfter } from "./failure.js";

export interface FetchOptions {
  /** Sends the requests. Default: the global `fetch`. */
  fetch?: typeof fetch | undefined;
  /** Which responses are failures. Default: the statuses 429, and 500 and above. */
  isFailure?: ((response: Response) => boolean) | undefined;
}

/**
 * A `fetch` that sends a request if its circuit admits that, and else rejects with a
 * `RejectedError`. Failed responses are still returned. The call ends with their headers.
 * A request that its signal aborts is ignored, unless the reason is a timeout.
 */
export function guardFetch(
  circuit: Circuit | ((url: URL) => Circuit),
  options: FetchOptions = {},
): typeof fetch {
  refuseUnknown(options, ["fetch", "isFailure"], "guardFetch");
  // Read now, so that the result can take the place of the global `fetch`.
  const { fetch: send = globalThis.fetch, isFailure = hasFailureStatus } = options;
  return async (input, init) => {
    const request = typeof input === "object" && "url" in input ? input : { url: input, signal: null };
    // An invalid URL says nothing about the dependency, so it throws before the call begins.
    const url = new URL(request.url);
    const signal = init?.signal === undefined ? request.signal : init.signal;
    const call = await (circuit instanceof Circuit ? circuit : circuit(url)).acquire({ signal });
    try {
      const response = await send(input, init);
      if (isFailure(response)) {
        const retryAfter = parseRetryAfter(response.headers.get("retry-after"));
        call.fail(`HTTP status ${response.status}`, { errorClass: response.status, retryAfter });
      }
      call.succeed();
      return response;
    } catch (error) {
      if (!signal?.aborted) call.endWithError(error);
      else if (isTimeout(signal.reason)) call.endWithError(signal.reason);
      else call.ignore();
      throw error;
    }
  };
}

function hasFailureStatus({ status }: Response): boolean {
  return status === 429 || status >= 500;
}
