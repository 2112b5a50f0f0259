/**
 * Logs when this process starts and stops rejecting the calls of a circuit.
 *
 * In an outage, a process can reject thousands of calls a second, so a line for each would flood
 * the log. A circuit gets one line when its rejections begin, and one when they end. It gets at
 * most one such pair in 10 s.
 *
 * The *line budget* of a client is 20 lines in each *period* of 10 s, for all its circuits
 * together. A circuit that gets a line is *named*. When the budget is used up, further circuits are
 * only *counted*. For example, if 50 circuits open at once, the log names 20. At the end of the
 * period, it says "30 more circuits reject calls".
 */

import type { Log } from "../base/log.js";
import { cancel, later, now as clock, soon } from "../base/time.js";

/** The length of a period, in milliseconds. */
const PERIOD = 10_000;
/** The line budget of each period. */
const MAX_LINES = 20;

/** The rejections of one circuit. */
export class Rejections {
  /** The cause and explanation of the first rejection. Undefined while all calls are admitted. */
  why: string | undefined;
  /**
   * Whether the circuit was named or counted when its rejections began. Undefined if the log does
   * not say at present that it rejects calls.
   */
  logged: "named" | "counted" | undefined;
  /** Until this time, new rejections of the circuit get no line. */
  quietUntil = -Infinity;

  constructor(readonly circuit: string) {}
}

export class RejectionLog {
  /** The lines that are left in this period. */
  private room = 0;
  private periodUntil = -Infinity;
  /** How many circuits have begun to reject calls in this period, and got no line. */
  private begun = 0;
  /** How many circuits admit calls again since this period began, and got no line. */
  private ended = 0;
  /** The rejections of the circuits for which the log is out of date. */
  private readonly waiting = new Set<Rejections>();
  private timer: NodeJS.Timeout | undefined;

  constructor(private readonly log: Log) {}

  /** Notes why a circuit rejects calls, or with undefined that it admits all calls again. */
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

  /** Brings the log up to date for one circuit: by a line, by a count, or later. */
  private update(rejections: Rejections, now: number): void {
    const { circuit, why, logged } = rejections;
    this.beginPeriod(now);
    this.waiting.delete(rejections);
    if (!why === !logged) return;
    // A line waits in two cases. The circuit rejects calls again before `quietUntil`. Or a named
    // circuit admits calls again, and the budget is used up. Merely counting that circuit would
    // leave "rejects calls" as its last line.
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

  /** Sets a timer for the end of the period, if changes wait for their lines. */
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

  /** A logger is code of the program, so it runs only after the current decision is complete. */
  private write(level: "warn" | "info", message: string): void {
    soon(() => this.log.write(level, message));
  }
}
