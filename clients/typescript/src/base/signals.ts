/** Helpers to find the `AbortSignal`s of callers and to listen to them. */

const listeners = new WeakMap<AbortSignal, Set<() => void>>();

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
