/** The state of one circuit in one process: its view, its hold and its offline breaker. */

import { explain, type RejectionCause, type State } from "../base/errors.js";
import { Signal } from "../base/time.js";
import type * as wire from "../base/wire.js";
import { Advice } from "./advice.js";
import type { GateContext } from "./context.js";
import { HeardMode } from "./heard-mode.js";
import { OfflineBreaker } from "./offline-breaker.js";
import { OwnBreaker } from "./own-breaker.js";
import { Probes } from "./probes.js";
import { Rejections } from "./rejection-log.js";
import { Reporting, type Shedding, type View } from "./view.js";

/** What a gate needs to know about the source of its views. */
export interface ViewSource {
  /** When the circuit begins to decide offline. Infinite while a node answers. */
  readonly offlineAt: number;
  /** Until this time, calls wait for current views. */
  readonly awaitUntil: number;
  /** A call needs a view. Returns the time until which it waits for a more current one. */
  need(now: number): number;
}

/** The search for a circuit's view on further nodes. */
export interface ViewSearch {
  /** A call waits for the view, for at most `wait`. */
  hurry(now: number, wait: number): void;
  /** Whether a node without a quorum is about to tell the circuit's mode. */
  expectsMode(): boolean;
}

/** Consecutive failures of this process that count for one rule. */
export interface Run {
  readonly began: number;
  failures: number;
  unsampled: number;
}

export class CircuitState {
  report = new Reporting({});
  /** The cluster of `view`, or "" if that is missing. */
  cluster = "";
  /** The source of the views. A client without a cluster has none. */
  feed: ViewSource | undefined;
  search: ViewSearch | undefined;
  readonly heard = new HeardMode();
  /** The offline breaker, while it decides. `offlineBreaker` brings this field up to date. */
  breaker: OfflineBreaker | undefined;
  readonly own = new OwnBreaker();
  /** When this circuit alone goes offline, because its requests for permits get no answer. */
  unansweredAt = Infinity;
  /** The probes with a permit of the view's generation. */
  probes = new Probes();
  readonly advice = new Advice();
  /** The end of the pause after a rejection by the view. The breaker has its own. */
  backoffEnd = 0;
  readonly runs = new Map<string, Run>();
  /** Set while calls wait for the report of a run that can open the circuit. */
  hold: { until: number; reason: string; sent: boolean } | undefined;
  /** The cluster has stopped this client alone. */
  suspended = false;
  /** Wakes the calls that wait. */
  readonly changes = new Signal();
  private lastSuspension = 0;
  /** What the observers were told. For them, a stop is open, and half-open after silence. */
  private announced: State = "closed";
  /** During a stop: its start, or the last call that was admitted or rejected since then. */
  private silentSince: number | undefined;
  private readonly rejections: Rejections;
  private cancelExpiry: (() => void) | undefined;

  constructor(
    private readonly context: GateContext,
    label: string,
    public view: View,
    private readonly announce: (previous: State, state: State, reason: string | undefined) => void,
  ) {
    this.rejections = new Rejections(label);
  }

  /** The shedding of an adaptive circuit that has stopped its fleet, while the view decides. */
  get stop(): Shedding | undefined {
    const { shedding } = this.view;
    return shedding?.isDown && !this.breaker && !this.heard.obeyed?.modeUntil ? shedding : undefined;
  }

  /** From this time on, a program that asks before it calls must be told to try. */
  get silentAt(): number {
    return (this.silentSince ?? Infinity) + (this.stop?.retryAfter ?? Infinity);
  }

  get failureCount(): number {
    return Math.max(0, ...Array.from(this.runs.values(), (run) => run.failures));
  }

  isOffline(now: number): boolean {
    return !this.feed || now >= this.feed.offlineAt;
  }

  /** Whether the client or this circuit alone is offline. */
  isCutOff(now: number): boolean {
    return this.isOffline(now) || now >= this.unansweredAt;
  }

  /** The breaker of this process, if it decides now. */
  offlineBreaker(now: number): OfflineBreaker | undefined {
    const { view, hold, heard } = this;
    if (heard.isKnown && this.isOffline(now)) heard.obey();
    const hadMode = view.modeUntil > 0 || !!heard.obeyed?.modeUntil;
    // A newer revision can have lifted the mode of the view.
    const offline = (this.isCutOff(now) && now >= view.modeUntil) || (heard.obeyed && view.modeUntil > 0);
    if (heard.forcing(now)) {
      if (this.breaker ?? hold) this.followView();
    } else if (!(
      offline ||
      view.missing ||
      this.suspended ||
      (hold && (now >= hold.until || this.context.unreachable))
    )) {
      this.breaker = undefined;
    } else if (!this.breaker) {
      this.breaker = new OfflineBreaker(this.advice);
      if (hold) {
        this.breaker.inherit(hold.reason, this.own.retryAt(view.offline, Math.min(now, hold.until)));
      } else if ((view.admit === "none" || view.admit === "ask") && !hadMode) {
        this.breaker.inherit(view.reason, view.admit === "none" ? view.retryAt : now);
      }
    }
    return this.breaker;
  }

  /** What this process knows. The observers learn of each change that this finds. */
  at(now: number): State {
    const breaker = this.offlineBreaker(now);
    const view = this.heard.forcing(now) ?? this.view;
    const state = breaker ? breaker.stateAt(now) : view.state;
    const { stop, rejections } = this;
    this.silentSince = stop && (this.silentSince ?? now);
    const shown = stop ? (now < this.silentAt ? "open" : "half_open") : state;
    if (shown !== this.announced) {
      this.announce(this.announced, shown, (breaker ?? view).reason);
      this.announced = shown;
      this.awaitExpiry(now);
    }
    if (rejections.why && this.admitsAll(state, now)) this.context.rejectionLog.note(rejections, undefined);
    return state;
  }

  /** A call asks for admission during a stop. */
  endSilence(now: number): void {
    this.silentSince = now;
    if (this.announced !== "open") this.at(now);
  }

  onRejection(cause: RejectionCause): void {
    if (this.rejections.why) return;
    const why = explain(cause, this.view.shedding?.explanation);
    this.context.rejectionLog.note(this.rejections, why ? `(${cause}): ${why}` : `(${cause})`);
  }

  /** How calls are decided while the offline breaker has the state. */
  offlineChoice(): GateContext["settings"]["onUnreachable"] {
    return this.suspended || this.context.alone ? "local" : this.context.settings.onUnreachable;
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
    this.offlineBreaker(now)?.enter(state, reason, now + expiry);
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
    this.probes = this.probes.nextGeneration();
  }

  /** The cluster has closed the circuit. */
  onClosed(): void {
    this.own.close();
    this.probes = new Probes();
  }

  suspend({ revision, reason, remaining_ms: remaining }: wire.Suspension, now: number): void {
    if (revision === this.lastSuspension) return;
    this.suspended = true;
    this.lastSuspension = revision;
    this.own.open(this.view.offline, now);
    this.offlineBreaker(now)?.inherit(reason, now + (remaining ?? Infinity));
  }

  onNewCluster(): void {
    this.view.tag = "";
    this.view.revision = this.lastSuspension = 0;
  }

  private admitsAll(state: State, now: number): boolean {
    const view = this.heard.forcing(now) ?? this.view;
    if (!this.breaker) return view.admit === "all" && !this.hold && !view.shedding && now >= view.rampUntil;
    const choice = this.offlineChoice();
    return choice === "allow" || (choice === "local" && state === "closed");
  }

  /** Lets observers and the log learn what time alone changes, also without calls. */
  private awaitExpiry(now: number): void {
    this.cancelExpiry?.();
    this.cancelExpiry = undefined;
    const { breaker, view } = this;
    const forcing = this.heard.forcing(now);
    let at = Infinity;
    if (forcing) at = forcing.modeUntil;
    else if (breaker) at = breaker.state === "open" ? breaker.retryAt : Infinity;
    else if (view.shedding) at = this.announced === "open" ? this.silentAt : Infinity;
    else if (now < view.rampUntil) at = view.rampUntil;
    if (at < Infinity) this.cancelExpiry = this.context.clock.after(at - now, () => this.changed());
  }
}
