/**
 * Knows what decides about one circuit's calls in this process, and tells the program's observers.
 *
 * Usually the cluster's view decides about calls. This module knows when something else does:
 *
 * - A *hold*: this client's own failures are enough to open the circuit, by default five in a row.
 *   New calls wait for the cluster's answer to their report. Otherwise a busy process could send
 *   thousands more in that time.
 * - The *offline breaker*, a circuit breaker in this process. It decides after 3 s without a
 *   working cluster, while the circuit is not registered, and if a hold gets no answer within 1 s.
 *   Both times are defaults.
 * - A *suspension*: the cluster has stopped this client alone, because only its calls fail. The
 *   offline breaker then opens, and decides until one of its probes succeeds.
 *
 * Observers expect the three states of a classic breaker. But an adaptive circuit stays closed in
 * an outage, and admits only a trickle of calls, which is a *stop*. So they are told "open" during
 * a stop. A program that obeys this makes no more calls, and nobody would notice the recovery. So
 * after a *silence* without calls, as long as the stop's time to retry, they are told "half_open".
 *
 * Terms:
 *
 * - A *view* is the cluster's message about one circuit: whether to admit calls, and when to report
 *   them.
 * - A *generation* is a number that rises with each change of the circuit's state. A call belongs
 *   to the generation that has admitted it, and only calls of the current one can change the state.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *mode* is an operator's order, such as `forced_open`. A *heard* mode comes from a node
 *   without a quorum, which is a node that is cut off from the majority.
 * - A *run* is a sequence of consecutive failures of this client that one rule of the policy
 *   counts.
 * - The *own breaker* is a model that says when a breaker of this process alone would probe.
 * - *Advice* is the time to retry of a call that is rejected after the open period. It grows while
 *   callers keep returning.
 */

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
  /** How many of them were not among the random sample that a large fleet reports at once. */
  unsampled: number;
}

export class CircuitState {
  /** When the cluster wants reports. */
  report = new Reporting({});
  /**
   * The id of the cluster that has sent `view`, or "" if the circuit is not registered or known.
   */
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
  /** Until when a consumer of a queue should pause after a rejection. The breaker has its own. */
  backoffEnd = 0;
  /** The runs by the name of their rule. "" is the policy's general rule. */
  readonly runs = new Map<string, Run>();
  /**
   * The hold. From `until` on, the offline breaker decides. `sent`: its failures are on their way.
   */
  hold: { until: number; reason: string; sent: boolean } | undefined;
  /** The cluster has stopped this client alone. */
  suspended = false;
  /** Wakes the calls that wait. */
  readonly changes = new Signal();
  /** Identifies the last suspension, so that each is obeyed once. */
  private lastSuspension = 0;
  /** The state that the observers were last told. */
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

  /** When the silence of a stop has lasted long enough that observers are told "half_open". */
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

  /** Returns the offline breaker if it decides now. Creates or drops it as needed. */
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

  /** Returns the state that calls obey now. It tells the observers if their state has changed. */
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

  /** Begins the silence anew, because a call asks for admission during a stop. */
  endSilence(now: number): void {
    this.silentSince = now;
    if (this.announced !== "open") this.at(now);
  }

  onRejection(cause: RejectionCause): void {
    if (this.rejections.why) return;
    const why = explain(cause, this.view.shedding?.explanation);
    this.context.rejectionLog.note(this.rejections, why ? `(${cause}): ${why}` : `(${cause})`);
  }

  /** What decides while the view does not: "local" (the offline breaker), "allow" or "reject". */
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

  /** Ends the hold, the suspension and the offline breaker, for another generation or a mode. */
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

  /** Begins a suspension, unless this one was obeyed before. */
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
