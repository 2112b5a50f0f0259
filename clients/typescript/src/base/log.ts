/** The messages of a client. */

import { debuglog } from "node:util";
import { isPromise } from "node:util/types";

import { messageOf } from "./errors.js";
import { now } from "./time.js";

/** `console`, and the loggers of pino and winston, have these methods. */
export interface Logger {
  debug(message: string): void;
  info(message: string): void;
  warn(message: string): void;
}

const WARNING_GAP = 10_000;
/** These characters could forge a line of the log, or reorder it. */
const UNPRINTABLE = /[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu;
const debug = debuglog("brama");
const standardError: Logger = {
  debug: (message) => debug("%s", message),
  info: (message) => console.warn("brama: %s", message),
  warn: (message) => console.warn("brama: %s", message),
};

function escaped(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
}

/** @internal */
export class Log {
  private readonly warnedAt = new Map<string, number>();

  constructor(private readonly logger = standardError) {}

  write(level: keyof Logger, message: string): void {
    try {
      this.logger[level](message.replace(UNPRINTABLE, escaped));
    } catch {
      // A broken logger must stop neither a call nor the client.
    }
  }

  /** Runs a function of the program. Its errors are logged, also those of its promise. */
  guard<Args extends unknown[]>(name: string, work: (...args: Args) => unknown, ...args: Args): unknown {
    try {
      const result = work(...args);
      if (result && isPromise(result))
        result.catch((error: unknown) => this.warn(`${name} failed`, messageOf(error)));
      return result;
    } catch (error) {
      return this.warn(`${name} failed`, messageOf(error));
    }
  }

  /** Writes a warning once in the life of the client. */
  warnOnce(message: string): void {
    if (!this.warnedAt.has(message)) this.write("warn", message);
    this.warnedAt.set(message, now());
  }

  /** Writes at most one warning about a subject in 10 seconds. */
  warn(subject: string, detail: string): void {
    if (now() < (this.warnedAt.get(subject) ?? -Infinity) + WARNING_GAP) return;
    this.warnedAt.set(subject, now());
    this.write("warn", `${subject}: ${detail}`);
  }
}
