/**
 * Recognizes results whose real work happens after the guarded function has returned: streams, and
 * queries that have not run yet. Warns when the circuit cannot see the failures of that work.
 */

import { attempt } from "../base/errors.js";
import { stored } from "../base/fields.js";
import type { Log } from "../base/log.js";
import * as wire from "../base/wire.js";

const MAX_WARNINGS = 64;
/** The members of lists, pages, folders and connections, and of Node.js's files and responses. */
const FINISHED = [Symbol.iterator, "hasNextPage", "getNextPage", "closeSync", "send", "write", "pipe"];

/** What a call has returned, how it counts, and what the program should do. */
const WARNINGS = {
  stream: [
    "a stream that is not read with `for await`",
    "counts as a success even if that fails. Iterate over it at once, or read it inside the guarded function",
  ],
  query: ["a query that has not run", "is ignored. Execute it inside the guarded function"],
} as const;

export class UnseenWork {
  /** The prototypes that were examined. */
  private readonly known = new WeakSet();
  private readonly warned = new Set<string>();

  constructor(private readonly log: Log) {}

  /** Examines the first result of each type that the client cannot follow. */
  check(result: object, circuit: wire.Name): void {
    try {
      // Most results are plain data, and reading a prototype is slow.
      if (result.constructor === Object || Array.isArray(result)) return;
      const type = Object.getPrototypeOf(result) as object | null;
      if (type === null || this.known.has(type)) return;
      this.known.add(type);
      const kind = isLazy(result) ? "stream" : isQuery(result) && "query";
      if (kind) this.warn(kind, result, circuit);
    } catch {
      // A proxy or a getter has thrown.
    }
  }

  warn(kind: keyof typeof WARNINGS, result: object, circuit: wire.Name): void {
    const type = attempt(() => result.constructor.name) ?? "Object";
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

/** The async iterable that a result is or holds. It throws if the result is a proxy that does. */
export function streamIn(result: object): AsyncIterable<unknown> | undefined {
  if (Symbol.asyncIterator in result)
    return isStream(result) ? (result as AsyncIterable<unknown>) : undefined;
  // Some SDKs answer with `{ stream }`.
  if (!("stream" in result) || Object.getPrototypeOf(result) !== Object.prototype) return undefined;
  const held = Object(stored(result, "stream")) as object;
  return Symbol.asyncIterator in held ? streamIn(held) : undefined;
}

function isStream(value: object): boolean {
  if (isQuery(value) || ("ended" in value && value.ended === true)) return false;
  // A call of grpc-js is a stream of Node.js too.
  return "getPeer" in value || !FINISHED.some((name) => name in value);
}

/** An observable, or the result of `streamText`, whose getters would split its stream. */
function isLazy(value: object): boolean {
  const { observable = "@@observable" } = Symbol as { observable?: symbol };
  return ("subscribe" in value && observable in value) || ("textStream" in value && "fullStream" in value);
}
