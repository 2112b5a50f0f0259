/**
 * Warns when a guarded function returns a stream or a query that has not run yet. The real work
 * then happens after the call has ended, so the circuit would never see its failures.
 */

import type { Log } from "../base/log.js";
import * as wire from "../base/wire.js";

const MAX_WARNINGS = 64;
/** The members of lists, pages, folders and connections, and of Node.js's files and responses. */
const FINISHED = [Symbol.iterator, "hasNextPage", "getNextPage", "closeSync", "send", "write", "pipe"];

/** What a call has returned, how it counts, and what the program should do. */
const WARNINGS = {
  stream: [
    "a stream",
    "counts as a success even if that fails. Read it inside the guarded function, or guard an async generator that does `yield* stream`",
  ],
  query: ["a query that has not run", "is ignored. Execute it inside the guarded function"],
} as const;

export class UnseenWork {
  /** The prototypes that were examined. */
  private readonly known = new WeakSet();
  private readonly warned = new Set<string>();

  constructor(private readonly log: Log) {}

  check(result: object, circuit: wire.Name): void {
    try {
      if (Array.isArray(result)) return;
      const type = Object.getPrototypeOf(result) as object | null;
      if (type === Object.prototype || type === null) {
        if (Symbol.asyncIterator in result ? isStream(result) : "stream" in result && holdsStream(result))
          this.warn("stream", "Object", circuit);
      } else if (!this.known.has(type)) this.learn(type, result, circuit);
    } catch {
      // A proxy or a getter has thrown.
    }
  }

  /** Examines the first result of a type. */
  private learn(type: object, result: object, circuit: wire.Name): void {
    const kind = isStream(result) || isLazy(result) ? "stream" : isQuery(result) && "query";
    // The action has read this stream to its end, but the next one can differ.
    if (kind && "ended" in result && result.ended === true) return;
    this.known.add(type);
    if (kind) this.warn(kind, result.constructor.name, circuit);
  }

  private warn(kind: keyof typeof WARNINGS, type: string, circuit: wire.Name): void {
    const key = `${kind} ${type}`;
    if (this.warned.has(key) || this.warned.size >= MAX_WARNINGS) return;
    this.warned.add(key);
    const [what, consequence] = WARNINGS[kind];
    this.log.write(
      "warn",
      `a call of ${wire.labelOf(circuit)} has returned ${what} (${type}), so it ${consequence}. ` +
        "The option `warnUnseen: false` turns this warning off",
    );
  }
}

/** A builder of Kysely, TypeORM or MikroORM, or a cursor of Mongoose. A thenable one is awaited. */
export function isQuery(value: object): boolean {
  try {
    const isBuilder = "execute" in value && ("toOperationNode" in value || "getQuery" in value);
    return (isBuilder || "eachAsync" in value) && Object.getPrototypeOf(value) !== Object.prototype;
  } catch {
    // The value is a proxy.
    return false;
  }
}

function isStream(value: object): boolean {
  if (!(Symbol.asyncIterator in value)) return false;
  // A call of grpc-js is a stream of Node.js too.
  return "getPeer" in value || !FINISHED.some((name) => name in value);
}

/** Bedrock and Gemini answer with `{ stream }`. */
function holdsStream(result: object): boolean {
  return isStream(Object(Object.getOwnPropertyDescriptor(result, "stream")?.value) as object);
}

/** An observable, or the result of `streamText`, whose getters would split its stream. */
function isLazy(value: object): boolean {
  const { observable = "@@observable" } = Symbol as { observable?: symbol };
  return ("subscribe" in value && observable in value) || ("textStream" in value && "fullStream" in value);
}
