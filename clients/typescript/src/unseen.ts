/** Warns of results whose work goes on after their call, so that its errors reach no circuit. */

import type { Log } from "./log.js";
import * as wire from "./wire.js";

const MAX_WARNINGS = 64;
/** What lists, pages, folders and connections have, and the files and responses of Node.js. */
const FINISHED = [Symbol.iterator, "hasNextPage", "getNextPage", "closeSync", "send", "write", "pipe"];

export class UnseenWork {
  /** The prototypes that cause no warning, or no further one. */
  private readonly settled = new WeakSet<object>();
  private readonly warned = new Set<string>();

  constructor(private readonly log: Log) {}

  check(result: object, circuit: wire.Name): void {
    try {
      if (Array.isArray(result)) return;
      const type = Object.getPrototypeOf(result) as object | null;
      if (type === Object.prototype || type === null) {
        if (Symbol.asyncIterator in result ? isStream(result) : "stream" in result && holdsStream(result)) {
          this.warn("Object", circuit);
        }
      } else if (!this.settled.has(type)) {
        const isUnseen = isStream(result) || isLazy(result);
        // The action has read this one to its end, but the next one can differ.
        if (isUnseen && "ended" in result && result.ended === true) return;
        this.settled.add(type);
        if (isUnseen) this.warn(result.constructor.name, circuit);
      }
    } catch {
      // Proxies and getters are code of others.
    }
  }

  private warn(type: string, circuit: wire.Name): void {
    if (this.warned.has(type) || this.warned.size >= MAX_WARNINGS) return;
    this.warned.add(type);
    this.log.write(
      "warn",
      `a call of ${wire.labelOf(circuit)} has returned a stream (${type}), so it counts as a success even if ` +
        "that fails. Read it inside the guarded function, or guard an async generator that does " +
        "`yield* stream`. The option `warnUnseen: false` turns this warning off",
    );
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
