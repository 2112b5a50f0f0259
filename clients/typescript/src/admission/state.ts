/**
 * Tracks what currently decides about a circuit's calls: the cluster's view, a hold, or the offline
 * breaker. See "Hold", "Suspension" and "Offline breaker" in docs/internals/protocol.md.
 *
 * It also notifies the program's observers, which expect the three states of a classic breaker.
 * While an adaptive circuit blocks calls (a "stop"), they are told "open". A program might then
 * make no more calls, and nobody would notice the recovery. So they are told "half_open" once no
 * call has come for as long as the retry delay.
 */

import { explain, type RejectionCause, type State } from "../base/errors.js";
import { Signal } from "../base/time.js";
import type * as wire from "../base/wire.js";
import type { Failure } from "../outcome/failure.js";
import { isClientError, isClientErrorClass } from "../outcome/client-errors.js";
import type { GateContext } from "./context.js";
import { LastKnownMode } from "./last-known-mode.js";
import { OfflineBreaker } from "./offline-breaker.js";
import { Probes } from "./probes.js";
import { Rejections } from "./rejection-log.js";
import { RetryDelay } from "./retry-delay.js";
import { ShadowBreaker } from "./shadow-breaker.js";
import type { Throttle } from "./throttle.js";
import { Unanswered } from "./unanswered.js";
import type { Shedding, View } from "./view.js";

/** An older failure does not explain why rejections begin. */
const RECENT_FAILURE = 60_000;

/** The feed, which fetches this circuit's views from a node. */
export interface ViewSource {
  /** When the circuit begins to decide offline. Infinite while a node answers. */
  readonly offlineAt: number;
  /** Until this time, calls wait for current views. */
  readonly awaitUntil: number;
  /** A call needs a view. Returns until when it waits for a newer one, or 0. */
  need(now: number): number;
}

/** Asks further nodes for the circuit's view, if the node in use gives none. */
export interface ViewSearch {
  /** Speeds up the search, because a call waits for the view, for at most the time `wait`. */
  speedUp(now: number, wait: number): void;
  /** Whether a node without a quorum has yet to say if the circuit has a mode. */
  expectsMode(): boolean;
}

/** The consecutive failures of one rule, from the time `began` on. */
export interface Run {
  readonly began: number;
  failures: number;
  unsampled: number;
}

export class CircuitState {
  /** When the cluster wants reports. */
  report: wire.Reporting = {};
  /** The id of the cluster that has sent `view`, or "" if the circuit is missing. */
  cluster = "";
  /** Undefined if the client is alone. */
  feed: ViewSource | undefined;
  search: ViewSearch | undefined;
  readonly lastKnownMode = new LastKnownMode();
  readonly unanswered = new Unanswered();
  /** The offline breaker, while it decides. `offlineBreaker` brings this field up to date. */
  breaker: OfflineBreaker | undefined;
  readonly shadow = new ShadowBreaker();
  /** When this circuit alone goes offline, because its requests for permits get no answer. */
  unansweredAt = Infinity;
  /** Tracks this process's probes with a permit, in the current generation. */
  probes = new Probes();
  readonly retryDelay = new RetryDelay();
  /** The end of the backoff while the view decides. The offline breaker has its own. */
  backoffEnd = 0;
  /** The runs by their rules. The key "" stands for the general rule. */
  readonly runs = new Map<string, Run>();
  /** The hold is overdue at `until`. `sent` says that the report of its failures is on its way. */
  hold: { until: number; reason: string; sent: boolean } | undefined;
  suspended = false;
  /** What the cluster says about the last suspension. */
  suspensionMessage: string | undefined;
  /** When a probe of the offline breaker last succeeded. Earlier failures are out of date. */
  recoveredAt = -Infinity;
  /** The last failure of this process and its time, for the log. */
  lastFailure: Failure | undefined;
  lastFailedAt = -Infinity;
  /** Wakes the calls that wait. */
  readonly changes = new Signal();
  /** Identifies the last suspension, so that each is obeyed once. */
  private lastSuspension = 0;
  /** The state that the observers were last told. */
  private announced: State = "closed";
  /** The start of the stop, or its last call. Undefined without a stop. */
  private silentSince: number | undefined;
  private readonly rejections: Rejections;
  private cancelExpiry: (() => void) | undefined;

  constructor(
    private readonly context: GateContext,
    label: string,
    private readonly declared: wire.Registration,
    public view: View,
    private readonly announce: (previous: State, state: State, reason: string | undefined) => void,
  ) {
    this.rejections = new Rejections(label);
  }

  /** The cluster's values for a stop, while the view has one and decides. */
  get stop(): Shedding | undefined {
    const { shedding } = this.view;
    return shedding?.isDown && !this.breaker && !this.lastKnownMode.obeyed?.modeUntil ? shedding : undefined;
  }

  /** When the silence of a stop has lasted long enough that observers are told "half_open". */
  get silentAt(): number {
    return (this.silentSince ?? Infinity) + (this.stop?.retryAfter ?? Infinity);
  }

  /** Whether the failure is a client error that no rule of the policy counts. */
  isExemptClientError({ errorClass, facts, retryAfter }: Failure): boolean {
    const isCallersFault = facts ? isClientError(facts) : this.isAdaptive && isClientErrorClass(errorClass);
    return isCallersFault && !retryAfter && !this.view.classes.counts(errorClass);
  }

  /** The throttle, while it decides about the calls. */
  throttle(now: number): Throttle | undefined {
    const { throttle } = this.unanswered;
    if (!throttle?.isOn || this.context.settings.onUnreachable === "allow") return undefined;
    return now < (this.lastKnownMode.obeyed ?? this.view).modeUntil ? undefined : throttle;
  }

  /** By the view, or without one by the declared policy. */
  get isAdaptive(): boolean {
    return this.view.missing ? !!this.declared.policy?.adaptive : !!this.report.load;
  }

  /** The length of the longest current run. */
  get failureCount(): number {
    return Math.max(0, ...Array.from(this.runs.values(), (run) => run.failures));
  }

  /** Whether the client as a whole is offline or alone. */
  isOffline(now: number): boolean {
    return !this.feed || now >= this.feed.offlineAt;
  }

  /** Whether a current view admits all calls, and nothing in this process stops one. */
  isHealthy(now: number): boolean {
    const { view, feed } = this;
    if (view.admit !== "all" || view.shedding || now < view.rampUntil) return false;
    if (this.breaker || this.hold || this.suspended || this.unanswered.throttle) return false;
    if (this.lastKnownMode.isKnown || now >= this.unansweredAt) return false;
    return !!feed && !feed.need(now) && now < feed.offlineAt;
  }

  /** An offline or forced circuit waits only for a node that has yet to tell its mode. */
  canExpectView(now: number): boolean {
    if (this.isOffline(now)) return this.view.missing && !!this.search?.expectsMode();
    return !this.lastKnownMode.forcing(now) || !!this.search?.expectsMode();
  }

  /** Returns the offline breaker if it decides now. Creates or drops it as needed. */
  offlineBreaker(now: number): OfflineBreaker | undefined {
    const { view, hold, lastKnownMode } = this;
    // An offline client has found no node with a quorum, so a last known mode takes effect.
    if (lastKnownMode.isKnown && this.isOffline(now)) lastKnownMode.obey();
    const hadMode = view.modeUntil > 0 || !!lastKnownMode.obeyed?.modeUntil;
    // A mode outranks being offline, unless a newer view without a quorum has lifted it.
    const isCutOff = this.isOffline(now) || now >= this.unansweredAt;
    const offline = (isCutOff && now >= view.modeUntil) || (lastKnownMode.obeyed && view.modeUntil > 0);
    if (lastKnownMode.forcing(now)) {
      if (this.breaker ?? hold) this.followView();
    } else if (!(
      offline ||
      view.missing ||
      this.suspended ||
      (hold && (now >= hold.until || this.context.unreachable))
    )) {
      this.breaker = undefined;
    } else if (!this.breaker) {
      // A view with a mode hides the underlying state, so the breaker then begins closed.
      this.breaker = new OfflineBreaker(this.retryDelay);
      if (hold) {
        this.breaker.inherit(hold.reason, this.shadow.retryAt(view.offline, Math.min(now, hold.until)));
      } else if ((view.admit === "none" || view.admit === "ask") && !hadMode) {
        this.breaker.inherit(view.reason, view.admit === "none" ? view.retryAt : now);
      }
    }
    return this.breaker;
  }

  /** Returns the state that calls obey now. It tells the observers if their state has changed. */
  at(now: number): State {
    const breaker = this.offlineBreaker(now);
    const view = this.lastKnownMode.forcing(now) ?? this.view;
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

  /** Tells the log of a rejection, if it is the first one since the circuit admitted all calls. */
  onRejection(cause: RejectionCause, explanation: string | undefined, now: number): void {
    if (this.rejections.why) return;
    const why = explain(cause, explanation);
    const text = now - this.lastFailedAt <= RECENT_FAILURE && this.lastFailure?.text;
    const failure = text ? `. The last failure of this process: ${text}` : "";
    this.context.rejectionLog.note(this.rejections, `(${cause})${why ? `: ${why}` : ""}${failure}`);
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

  /** Opens or closes the circuit of a client that is alone. `expiry` is the open period. */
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

  /** Lets the view decide again: ends the hold, the suspension and the offline breaker. */
  followView(): void {
    this.endHold();
    this.breaker = undefined;
    this.suspended = false;
    this.unansweredAt = Infinity;
    this.probes = this.probes.nextGeneration();
  }

  /** Forgets this client's failures and probes, because the cluster has closed the circuit. */
  onClosed(): void {
    this.shadow.close();
    this.probes = new Probes();
  }

  /** Begins a suspension, unless this one was obeyed before. */
  suspend({ revision, reason, message, remaining_ms: remaining }: wire.Suspension, now: number): void {
    this.suspensionMessage = message;
    if (revision === this.lastSuspension) return;
    this.suspended = true;
    this.lastSuspension = revision;
    // This client's own calls fail, so the shadow breaker opens too.
    this.shadow.open(this.view.offline, now);
    this.offlineBreaker(now)?.inherit(reason, now + (remaining ?? Infinity));
  }

  /** Forgets what identifies the old cluster's views, because another cluster has replaced it. */
  onNewCluster(): void {
    // With an empty tag, a node sends the whole view. With revision 0, any view counts as newer.
    this.view.tag = "";
    this.view.revision = this.lastSuspension = 0;
  }

  private admitsAll(state: State, now: number): boolean {
    const view = this.lastKnownMode.forcing(now) ?? this.view;
    if (this.throttle(now)) return false;
    if (!this.breaker) return view.admit === "all" && !this.hold && !view.shedding && now >= view.rampUntil;
    const choice = this.offlineChoice();
    return choice === "allow" || (choice === "local" && state === "closed");
  }

  /** Sets a timer for the next change that time alone causes, so that observers need no call. */
  private awaitExpiry(now: number): void {
    this.cancelExpiry?.();
    this.cancelExpiry = undefined;
    const { breaker, view } = this;
    const forcing = this.lastKnownMode.forcing(now);
    let at = Infinity;
    if (forcing) at = forcing.modeUntil;
    else if (breaker) at = breaker.state === "open" ? breaker.retryAt : Infinity;
    else if (view.shedding) at = this.announced === "open" ? this.silentAt : Infinity;
    else if (now < view.rampUntil) at = view.rampUntil;
    if (at < Infinity) this.cancelExpiry = this.context.clock.after(at - now, () => this.changed());
  }
}
