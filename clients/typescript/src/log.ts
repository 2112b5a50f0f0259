/** The messages of a client. */

import { debuglog } from "node:util";

import { now } from "./time.js";

/** `console`, and the loggers of pino and winston, have these methods. */
export interface Logger {
  debug(message: string): void;
  info(message: string): void;
  warn(message: string): void;
}

const WARNING_GAP = 10_000;
const debug = debuglog("brama");
const standardError: Logger = {
  debug: (message) => debug("%s", message),
  info: (message) => console.warn("brama: %s", message),
  warn: (message) => console.warn("brama: %s", message),
};

/** @internal */
export class Log {
  private readonly warnedAt = new Map<string, number>();

  constructor(private readonly logger: Logger = standardError) {}

  write(level: keyof Logger, message: string): void {
    try {
      this.logger[level](message);
    } catch {
      // A broken logger must stop neither a call nor the client.
    }
  }

  /** Writes at most one warning about a subject in 10 seconds. */
  warn(subject: string, detail: string): void {
    if (now() < (this.warnedAt.get(subject) ?? -Infinity) + WARNING_GAP) return;
    this.warnedAt.set(subject, now());
    this.write("warn", `${subject}: ${detail}`);
  }
}
