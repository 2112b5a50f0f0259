/** The state of one circuit in one process, and whether the view or the local breaker has it. */

import type { Context } from "../context.js";
import type { State } from "../errors.js";
import { Signal } from "../time.js";
import { Reporting, type View } from "../view.js";
import type * as wire from "../wire.js";
import { LocalBreaker } from "./local-breaker.js";
import { OwnBreaker } from "./own-breaker.js";
import { Probes } from "./probes.js";

/** What a gate needs to know about the source of its views. */
export interface ViewSource {
  /** When the circuit begins to decide offline. Infinite while a node answers. */
  readonly offlineAt: number;
  /** A call needs a view. Returns the time until which it waits for a more current one. */
  need(now: number): number;
}

/** Consecutive failures of this process that count for one rule. */
export interface Run {
  readonly began: number;
  failures: number;
  unpicked: number;
}

export class CircuitState {
  report = new Reporting({});
  /** The cluster of `view`, or "" if that is missing. */
  cluster = "";
  /** Undefined for a client without a cluster. */
  feed: ViewSource | undefined;
  /** Set while it decides. `localBreaker` brings this up to date. */
  breaker: LocalBreaker | undefined;
  readonly own = new OwnBreaker();
  /** When this circuit alone goes offline, because its requests for permits get no answer. */
  unansweredAt = Infinity;
  /** Those with a permit of the view's generation. */
  probes = new Probes();
  readonly runs = new Map<string, Run>();
  /** Set while calls wait for the report of a run that can open the circuit. */
  hold: { until: number; reason: string; sent: boolean } | undefined;
  /** The cluster has stopped this client alone. */
  suspended = false;
  /** Wakes the calls that wait. */
  readonly changes = new Signal();
  private lastSuspension = 0;
  private announced: State = "closed";
  private cancelExpiry: (() => void) | undefined;

  constructor(
    private readonly context: Context,
    public view: View,
    private readonly announce: (previous: State, state: State, reason: string | undefined) => void,
  ) {}

  get failureCount(): number {
    return Math.max(0, ...Array.from(this.runs.values(), (run) => run.failures));
  }

  isOffline(now: number): boolean {
    return !this.feed || now >= this.feed.offlineAt;
  }

  /** The breaker of this process, if it decides now. */
  localBreaker(now: number): LocalBreaker | undefined {
    const { view, hold } = this;
    const offline = (this.isOffline(now) || now >= this.unansweredAt) && now >= view.modeUntil;
    if (!(
      offline ||
      view.missing ||
      this.suspended ||
      (hold && (now >= hold.until || this.context.nodes.unreachable))
    )) {
      this.breaker = undefined;
    } else if (!this.breaker) {
      this.breaker = new LocalBreaker();
      if (hold) {
        this.breaker.inherit(hold.reason, this.own.retryAt(view.offline, Math.min(now, hold.until)));
      } else if ((view.admit === "none" || view.admit === "ask") && !view.modeUntil) {
        this.breaker.inherit(view.reason, view.admit === "none" ? view.retryAt : now);
      }
    }
    return this.breaker;
  }

  /** What this process knows. The observers learn of each change that this finds. */
  at(now: number): State {
    const breaker = this.localBreaker(now);
    const state = breaker ? breaker.stateAt(now) : this.view.state;
    if (state !== this.announced) {
      this.announce(this.announced, state, (breaker ?? this.view).reason);
      this.announced = state;
      this.awaitExpiry(now);
    }
    return state;
  }

  /** Tells the observers and the waiting calls. */
  changed(): void {
    const now = this.context.clock.now();
    this.at(now);
    this.awaitExpiry(now);
    this.changes.notify();
  }

  /** Opens or closes the circuit of a client without a cluster. */
  force(state: State, reason: string | undefined, expiry = this.view.offline.open): void {
    const now = this.context.clock.now();
    this.localBreaker(now)?.enter(state, reason, now + expiry);
    this.runs.clear();
    this.changed();
  }

  endHold(): void {
    this.hold = undefined;
    this.runs.clear();
  }

  /** The view has another generation or a mode, which ends all that this process has decided. */
  followView(): void {
    this.endHold();
    this.breaker = undefined;
    this.suspended = false;
    this.unansweredAt = Infinity;
    this.probes = new Probes();
  }

  suspend({ revision, reason, remaining_ms: remaining }: wire.Suspension, now: number): void {
    if (revision === this.lastSuspension) return;
    this.suspended = true;
    this.lastSuspension = revision;
    this.own.open(this.view.offline, now);
    this.localBreaker(now)?.inherit(reason, now + (remaining ?? Infinity));
  }

  onNewCluster(): void {
    this.view.tag = "";
    this.view.revision = this.lastSuspension = 0;
  }

  /** Lets observers learn that the local breaker is half-open, also without calls. */
  private awaitExpiry(now: number): void {
    this.cancelExpiry?.();
    this.cancelExpiry = undefined;
    if (this.breaker?.state !== "open") return;
    this.cancelExpiry = this.context.clock.after(this.breaker.retryAt - now, () => this.changed());
  }
}
