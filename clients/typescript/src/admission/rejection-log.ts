/** Logs when this process starts and stops rejecting the calls of a circuit, at a bounded rate. */

import type { Log } from "../base/log.js";
import { cancel, later, now as clock, soon } from "../base/time.js";

/** A circuit has one pair of lines in this time, and the client has `MAX_LINES`. */
const PERIOD = 10_000;
const MAX_LINES = 20;

/** The rejections of one circuit. */
export class Rejections {
  /** The cause and explanation of the first rejection. Undefined while all calls are admitted. */
  why: string | undefined;
  /** How the log says that calls are rejected. */
  logged: "named" | "counted" | undefined;
  quietUntil = -Infinity;

  constructor(readonly circuit: string) {}
}

export class RejectionLog {
  private room = 0;
  private periodUntil = -Infinity;
  /** The changes of this period that had no room for a line. */
  private begun = 0;
  private ended = 0;
  /** The rejections of the circuits for which the log is out of date. */
  private readonly waiting = new Set<Rejections>();
  private timer: NodeJS.Timeout | undefined;

  constructor(private readonly log: Log) {}

  note(rejections: Rejections, why: string | undefined): void {
    rejections.why = why;
    this.update(rejections, clock());
    this.plan();
  }

  stop(): void {
    cancel(this.timer);
    this.timer = undefined;
    this.writeCounts();
  }

  private update(rejections: Rejections, now: number): void {
    const { circuit, why, logged } = rejections;
    this.beginPeriod(now);
    this.waiting.delete(rejections);
    if (!why === !logged) return;
    // The end of a named circuit is never only counted, so its last line does not stay wrong.
    if (why ? now < rejections.quietUntil : logged === "named" && this.room === 0) {
      this.waiting.add(rejections);
    } else if (why) {
      rejections.quietUntil = now + PERIOD;
      rejections.logged = this.room > 0 ? "named" : "counted";
      if (this.room > 0) this.writeNamed("warn", `the circuit ${circuit} rejects calls ${why}`);
      else this.begun++;
    } else {
      rejections.logged = undefined;
      if (logged === "named") this.writeNamed("info", `the circuit ${circuit} admits calls again`);
      else this.ended++;
    }
  }

  private beginPeriod(now: number): void {
    if (now < this.periodUntil) return;
    this.room = MAX_LINES;
    this.periodUntil = now + PERIOD;
    this.writeCounts();
  }

  private plan(): void {
    if (this.timer || this.waiting.size + this.begun + this.ended === 0) return;
    this.timer = later(this.periodUntil - clock(), () => {
      const now = clock();
      this.timer = undefined;
      this.beginPeriod(now);
      for (const rejections of [...this.waiting]) this.update(rejections, now);
      this.plan();
    });
  }

  private writeCounts(): void {
    if (this.begun > 0) this.write("warn", `${this.begun} more circuits reject calls`);
    if (this.ended > 0) this.write("info", `${this.ended} more circuits admit calls again`);
    this.begun = this.ended = 0;
  }

  private writeNamed(level: "warn" | "info", message: string): void {
    this.room--;
    this.write(level, message);
  }

  /** A logger is code of the program, so it runs after the gate is done. */
  private write(level: "warn" | "info", message: string): void {
    soon(() => this.log.write(level, message));
  }
}
