/** Helpers to listen to the `AbortSignal`s of callers and to combine them. */

const listeners = new WeakMap<AbortSignal, Set<() => void>>();
/** A signal that `either` has made keeps its controller alive. */
const controllers = new WeakMap<AbortSignal, AbortController>();
const unused = new FinalizationRegistry<() => void>((stopListening) => stopListening());

/**
 * Calls `listener` when `signal` aborts, until the returned function is called. Node.js warns of
 * more than ten listeners, so all calls with one signal share one.
 */
export function onAbort(signal: AbortSignal, listener: () => void): () => void {
  const all = listeners.get(signal) ?? new Set();
  if (all.size === 0) signal.addEventListener("abort", dispatch);
  listeners.set(signal, all.add(listener));
  return () => {
    if (all.delete(listener) && all.size === 0) signal.removeEventListener("abort", dispatch);
  };
}

function dispatch(this: AbortSignal): void {
  for (const listener of listeners.get(this) ?? []) listener();
}

/** A signal that aborts with the call's own signal, and with the caller's if there is one. */
export function either(own: AbortSignal, other: AbortSignal | false | undefined): AbortSignal {
  if (!other) return own;
  // Node.js has `any` from 20.3.
  if (Reflect.has(AbortSignal, "any")) return AbortSignal.any([own, other]);
  if (other.aborted) return other;
  const both = new AbortController();
  controllers.set(both.signal, both);
  own.addEventListener("abort", () => both.abort(own.reason));
  unused.register(both, forward(other, new WeakRef(both)));
  return both.signal;
}

/** The caller's signal can outlive many calls, so it holds their controllers only weakly. */
function forward(signal: AbortSignal, controller: WeakRef<AbortController>): () => void {
  return onAbort(signal, () => controller.deref()?.abort(signal.reason));
}

/** The first argument that is a signal, or that has one as `signal`. */
export function signalIn(args: readonly unknown[]): AbortSignal | undefined {
  try {
    for (const argument of args) {
      if (typeof argument !== "object" || argument === null) continue;
      if (argument instanceof AbortSignal) return argument;
      const { signal } = argument as { signal?: unknown };
      if (signal instanceof AbortSignal) return signal;
    }
  } catch {
    // A getter has thrown.
  }
  return undefined;
}
