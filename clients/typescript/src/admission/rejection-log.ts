/**
 * Logs when a circuit begins to reject calls, and when it admits all again. An outage can hit
 * hundreds of circuits, so a period has a budget of lines that name one. Further circuits are only
 * counted, as in "30 more circuits reject calls".
 */

import type { Log } from "../base/log.js";
import { cancel, later, now as clock, soon } from "../base/time.js";

/** The length of a period, in milliseconds. */
const PERIOD = 10_000;
/** The line budget of each period. */
const MAX_LINES = 20;

export class Rejections {
  /** The cause and explanation of the first rejection. Undefined while all calls are admitted. */
  why: string | undefined;
  /** How the log says that the circuit rejects calls. Undefined if it does not. */
  logged: "named" | "counted" | undefined;
  /** Until this time, new rejections of the circuit get no line. */
  quietUntil = -Infinity;

  constructor(readonly circuit: string) {}
}

export class RejectionLog {
  /** The lines that are left in this period. */
  private linesLeft = 0;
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
    // The recovery of a named circuit waits for a free line, or "rejects calls" would stay its last
    // line.
    if (why ? now < rejections.quietUntil : logged === "named" && this.linesLeft === 0) {
      this.waiting.add(rejections);
    } else if (why) {
      rejections.quietUntil = now + PERIOD;
      rejections.logged = this.linesLeft > 0 ? "named" : "counted";
      if (this.linesLeft > 0) this.writeNamed("warn", `the circuit ${circuit} rejects calls ${why}`);
      else this.begun++;
    } else {
      rejections.logged = undefined;
      if (logged === "named") this.writeNamed("info", `the circuit ${circuit} admits calls again`);
      else this.ended++;
    }
  }

  private beginPeriod(now: number): void {
    if (now < this.periodUntil) return;
    this.linesLeft = MAX_LINES;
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
    this.linesLeft--;
    this.write(level, message);
  }

  /** A logger is code of the program, so it runs only after the current decision is complete. */
  private write(level: "warn" | "info", message: string): void {
    soon(() => this.log.write(level, message));
  }
}
