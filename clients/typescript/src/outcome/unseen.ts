/** Warns of results that count as successes, although their work has failed or can still fail. */

import { field, stored } from "../base/fields.js";
import type { Log } from "../base/log.js";
import * as wire from "../base/wire.js";
import { isStatus } from "./blame.js";

const MAX_WARNINGS = 64;
/** The members of lists, pages, folders and connections, and of Node.js's files and responses. */
const FINISHED = [Symbol.iterator, "hasNextPage", "getNextPage", "closeSync", "send", "write", "pipe"];

/** What a call has returned, why that is no proof of a success, and what the program should do. */
const WARNINGS = {
  stream: [
    "a stream",
    "even if that fails. Read it inside the guarded function, or guard an async generator that does `yield* stream`",
  ],
  query: ["a query that has not run", "even if that fails. Execute it inside the guarded function"],
  response: [
    "a response with a status from 500",
    "although it has failed. Use `guardFetch`, or throw an error that has the `response`",
  ],
} as const;

export class UnseenWork {
  /** The known prototypes. Only those with `true` can cause a warning, by their status. */
  private readonly isResponse = new WeakMap<object, boolean>();
  private readonly warned = new Set<string>();

  constructor(private readonly log: Log) {}

  /** With `hasRule`, the program or an adapter classifies responses. */
  check(result: object, circuit: wire.Name, hasRule: boolean): void {
    try {
      if (Array.isArray(result)) return;
      const type = Object.getPrototypeOf(result) as object | null;
      if (type === Object.prototype || type === null) {
        if (Symbol.asyncIterator in result ? isStream(result) : "stream" in result && holdsStream(result)) {
          this.warn("stream", "Object", circuit);
        } else if (!hasRule && ("headers" in result ? hasFailed(result) : holdsError(result))) {
          this.warn("response", "Object", circuit);
        }
      } else if (
        (this.isResponse.get(type) ?? this.learn(type, result, circuit)) &&
        !hasRule &&
        hasFailed(result)
      ) {
        this.isResponse.set(type, false);
        this.warn("response", result.constructor.name, circuit);
      }
    } catch {
      // A proxy or a getter has thrown.
    }
  }

  /** Examines the first result of a type, and says whether it is a response. */
  private learn(type: object, result: object, circuit: wire.Name): boolean {
    const kind = isStream(result) || isLazy(result) ? "stream" : isQuery(result) && "query";
    // The action has read this stream to its end, but the next one can differ.
    if (kind && "ended" in result && result.ended === true) return false;
    const isResponse = "headers" in result;
    this.isResponse.set(type, isResponse);
    if (kind) this.warn(kind, result.constructor.name, circuit);
    return isResponse;
  }

  private warn(kind: keyof typeof WARNINGS, type: string, circuit: wire.Name): void {
    const key = `${kind} ${type}`;
    if (this.warned.has(key) || this.warned.size >= MAX_WARNINGS) return;
    this.warned.add(key);
    const [what, advice] = WARNINGS[kind];
    this.log.write(
      "warn",
      `a call of ${wire.labelOf(circuit)} has returned ${what} (${type}), so it counts as a success ${advice}. ` +
        "The option `warnUnseen: false` turns this warning off",
    );
  }
}

/** A getter of the program can do I/O, so only that of the standard `Response` runs. */
function hasFailed(response: object): boolean {
  const isOfFetch = (response as { [Symbol.toStringTag]?: unknown })[Symbol.toStringTag] === "Response";
  const status = isOfFetch
    ? field(response, "status")
    : (stored(response, "status") ?? stored(response, "statusCode"));
  return isStatus(status) && status >= 500;
}

/** Supabase answers with `{ error, status }`. */
function holdsError(result: object): boolean {
  return "error" in result && !!stored(result, "error") && hasFailed(result);
}

/** A builder of Kysely, TypeORM or MikroORM, or a cursor of Mongoose. A thenable one is awaited. */
function isQuery(value: object): boolean {
  return ("execute" in value && ("toOperationNode" in value || "getQuery" in value)) || "eachAsync" in value;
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
