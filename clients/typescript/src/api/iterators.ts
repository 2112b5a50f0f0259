/**
 * Follows the iteration of a returned generator or other async iterable, such as the stream of an
 * SDK or of grpc-js. The caller keeps the same object, which only gets methods of its own.
 */

import type { Gate } from "../admission/gate.js";
import { define } from "../base/fields.js";
import { streamIn } from "../outcome/unseen.js";
import type { Stream } from "./stream.js";

/** Each stream's last circuit. If calls return one stream again and again, only the first has it. */
const followers = new WeakMap<object, Gate>();

/** Returns the function that follows the result, or undefined if the result is no stream. */
export function iterationFollowerOf(result: object, gate: Gate): ((stream: Stream) => void) | undefined {
  try {
    const source = streamIn(result);
    // The end of a frozen stream would never be seen.
    if (!source || !Object.isExtensible(source) || followers.get(source) === gate) return undefined;
    const isGenerator = Reflect.get(source, Symbol.toStringTag) === "AsyncGenerator";
    const iterate = source[Symbol.asyncIterator].bind(source);
    followers.set(source, gate);
    return (stream) => {
      let iterator = isGenerator ? watch(iterate(), stream) : undefined;
      define(source, Symbol.asyncIterator, (...args: []) =>
        iterator ? iterate(...args) : (iterator = watch(iterate(...args), stream)),
      );
      stream.handOver({
        isLazy: isGenerator,
        cancel: () => Promise.all([Promise.try(abort, source), Promise.try(() => iterator?.return?.())]),
        onUnread: () => gate.context.unseen?.warn("stream", source, gate.name),
      });
    };
  } catch {
    // A proxy or a getter has thrown.
    return undefined;
  }
}

function watch(iterator: AsyncIterator<unknown>, stream: Stream): AsyncIterator<unknown> {
  for (const name of ["next", "return", "throw"] as const) {
    const method: ((given: unknown) => Promise<IteratorResult<unknown>>) | undefined =
      iterator[name]?.bind(iterator);
    if (!method) continue;
    define(iterator, name, (given: unknown) => {
      if (stream.error) {
        // A generator that hangs would queue this step behind the one that has timed out.
        void Promise.try(method, given).catch(() => undefined);
        return Promise.resolve({ done: true, value: undefined });
      }
      // With `throw`, a consumer such as `Readable.from` hands in an error of its own.
      const leavesWith = { next: undefined, return: [], throw: [given] }[name];
      return stream.read(() => method(given), { leavesWith });
    });
  }
  return iterator;
}

/** `return` waits for the next item, so it cannot end the request of a silent stream. */
function abort(source: object): unknown {
  const { controller, cancel } = source as { controller?: unknown; cancel?: () => unknown };
  return controller instanceof AbortController ? controller.abort() : cancel?.call(source);
}
