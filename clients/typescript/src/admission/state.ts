/**
 * Knows what decides about one circuit's calls in this process, and tells the program's observers.
 *
 * Usually the cluster's view decides about calls. This module knows when something else does:
 *
 * - A *hold* begins when this client alone has had enough failures in a row to open the circuit, by
 *   default five. New calls then wait until the cluster has answered the report of these failures.
 *   Without the hold, a busy process could make thousands of further calls in that time.
 * - The *offline breaker* is an ordinary circuit breaker in this process. It decides while the
 *   client or the circuit is offline, and while the cluster does not have the circuit. It also
 *   takes over from a hold whose report has had no answer, by default after 1 s.
 * - A *suspension* is the cluster's order that this client alone rejects its calls, because only
 *   they fail. The offline breaker then opens, and decides until one of its probes succeeds.
 *
 * *Observers* are functions of the program that are called when the circuit's state changes. They
 * expect the three states of a classic breaker. But in an outage, an adaptive circuit stays closed
 * and admits only a trickle of calls, which is called a *stop*. So during a stop, observers are
 * told "open".
 *
 * A program that is told "open" may make no more calls, and then nobody would notice the recovery.
 * So the client measures the *silence*, the time since the last call during a stop. When the
 * silence is as long as the time to retry that the stop's rejections state, observers are told
 * "half_open".
 *
 * Terms:
 *
 * - A *view* is the cluster's message about one circuit. It tells the client whether to admit
 *   calls, and when to report their outcomes.
 * - A *generation* is a number that the cluster raises with each change of the circuit's state. A
 *   call keeps the generation in which it was admitted. Only calls of the current generation can
 *   change the state.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *mode* is an operator's order that overrules the policy, such as `forced_open`. A node has a
 *   *quorum* while it is in touch with a majority of the nodes. A *heard* mode comes from a node
 *   without a quorum, and can be out of date. The client obeys it only if it finds no node with a
 *   quorum.
 * - A client is *offline* when it has had no working cluster for some time, by default 3 s. A
 *   single circuit is also offline when its requests for permits have had no answer for that time.
 * - A client is *alone* if it has no cluster to report to. Either the program has closed it, or it
 *   is *standalone*, which means that it was set up without a cluster.
 */

import { explain, type RejectionCause, type State } from "../base/errors.js";
import { Signal } from "../base/time.js";
import type * as wire from "../base/wire.js";
import type { Failure } from "../outcome/failure.js";
import { Advice } from "./advice.js";
import type { GateContext } from "./context.js";
import { HeardMode } from "./heard-mode.js";
import { OfflineBreaker } from "./offline-breaker.js";
import { OwnBreaker } from "./own-breaker.js";
import { Probes } from "./probes.js";
import { Rejections } from "./rejection-log.js";
import { Reporting, type Shedding, type View } from "./view.js";

/** An older failure does not explain why rejections begin. */
const RECENT_FAILURE = 60_000;

/** The *feed*, the background task that fetches this circuit's views from a node. */
export interface ViewSource {
  /** When the circuit begins to decide offline. Infinite while a node answers. */
  readonly offlineAt: number;
  /** Until this time, calls wait for current views. */
  readonly awaitUntil: number;
  /**
   * Tells the feed that a call needs a view. Returns until when the call waits for a more current
   * one, or 0 if the known view will do.
   */
  need(now: number): number;
}

/** Asks further nodes for the circuit's view, if the node in use gives none. */
export interface ViewSearch {
  /** Speeds up the search, because a call waits for the view, for at most the time `wait`. */
  hurry(now: number, wait: number): void;
  /** Whether a node without a quorum has yet to say if the circuit has a mode. */
  expectsMode(): boolean;
}

/**
 * A *run* is a sequence of consecutive failures of this client. `began` is the time of its first
 * failure.
 */
export interface Run {
  readonly began: number;
  failures: number;
  /**
   * How many of these failures the client has not chosen at random for a report at once. In a large
   * fleet, the cluster counts only the chosen ones as consecutive.
   */
  unsampled: number;
}

export class CircuitState {
  /** When the cluster wants reports. */
  report = new Reporting({});
  /**
   * The id of the cluster that has sent `view`, or "" if the circuit is not registered or known.
   */
  cluster = "";
  /** Undefined if the client is alone. */
  feed: ViewSource | undefined;
  search: ViewSearch | undefined;
  readonly heard = new HeardMode();
  /** The offline breaker, while it decides. `offlineBreaker` brings this field up to date. */
  breaker: OfflineBreaker | undefined;
  /**
   * A simulated breaker that sees only this client's calls, and rejects none. It says how soon the
   * offline breaker probes if something other than its own count of failures has opened it.
   */
  readonly own = new OwnBreaker();
  /** When this circuit alone goes offline, because its requests for permits get no answer. */
  unansweredAt = Infinity;
  /** Tracks this process's probes with a permit, in the current generation. */
  probes = new Probes();
  /**
   * Gives the time to retry to a call that is rejected after the open period has ended. That time
   * grows while callers keep returning.
   */
  readonly advice = new Advice();
  /**
   * Until when a consumer of a queue should pause after a rejection. While the offline breaker
   * decides, its field of the same name applies instead.
   */
  backoffEnd = 0;
  /**
   * The runs by the kind of their failures, such as `timeout` or `5xx`. The key "" stands for all
   * failures that the policy does not count separately.
   */
  readonly runs = new Map<string, Run>();
  /**
   * The hold, while one lasts. If it still lasts at the time `until`, the offline breaker takes
   * over. `reason` is that of the last failure. `sent` says that the report of the failures is on
   * its way, so that the next answer ends the hold.
   */
  hold: { until: number; reason: string; sent: boolean } | undefined;
  /** Whether a suspension is in force. */
  suspended = false;
  /** The last failure of this process and its time, for the log. */
  lastFailure: Failure | undefined;
  lastFailedAt = -Infinity;
  /** Wakes the calls that wait. */
  readonly changes = new Signal();
  /** Identifies the last suspension, so that each is obeyed once. */
  private lastSuspension = 0;
  /** The state that the observers were last told. */
  private announced: State = "closed";
  /**
   * When the silence began: at the start of the stop, or at its last call. Undefined without a
   * stop.
   */
  private silentSince: number | undefined;
  /** What the log has said about this circuit's rejections. */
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

  /**
   * The cluster's values for a stop. Undefined if there is no stop, or if the offline breaker or a
   * heard mode decides in place of the view.
   */
  get stop(): Shedding | undefined {
    // A view has `shedding` while an adaptive circuit rejects a part of the calls without opening.
    // `isDown` marks that as a stop.
    const { shedding } = this.view;
    return shedding?.isDown && !this.breaker && !this.heard.obeyed?.modeUntil ? shedding : undefined;
  }

  /** When the silence of a stop has lasted long enough that observers are told "half_open". */
  get silentAt(): number {
    return (this.silentSince ?? Infinity) + (this.stop?.retryAfter ?? Infinity);
  }

  /** The length of the longest current run. */
  get failureCount(): number {
    return Math.max(0, ...Array.from(this.runs.values(), (run) => run.failures));
  }

  /** Whether the client as a whole is offline or alone. */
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
    // An offline client has found no node with a quorum, so a heard mode takes effect.
    if (heard.isKnown && this.isOffline(now)) heard.obey();
    const hadMode = view.modeUntil > 0 || !!heard.obeyed?.modeUntil;
    // The view's mode keeps the offline breaker from deciding until the mode ends. But if the
    // client obeys a newer heard view, that view can have lifted the mode.
    const offline = (this.isCutOff(now) && now >= view.modeUntil) || (heard.obeyed && view.modeUntil > 0);
    // `forcing` is set while the client obeys a heard mode, which ends the hold and the breaker.
    // Without one, the breaker decides if the circuit is offline, if the cluster does not have it
    // (`missing`), during a suspension, or if a hold can no longer get its answer in time.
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
      // A new breaker begins open if a hold has begun, or if the last view says open ("none") or
      // half-open ("ask") without a mode. `inherit` opens it until the given time. Otherwise it
      // begins closed.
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
    // `why` is set while the log takes the circuit to be rejecting calls. Tell it when that ends.
    if (rejections.why && this.admitsAll(state, now)) this.context.rejectionLog.note(rejections, undefined);
    return state;
  }

  /** Begins the silence anew, because a call asks for admission during a stop. */
  endSilence(now: number): void {
    this.silentSince = now;
    if (this.announced !== "open") this.at(now);
  }

  /** Tells the log of a rejection, if it is the first one since the circuit admitted all calls. */
  onRejection(cause: RejectionCause, now: number): void {
    if (this.rejections.why) return;
    const why = explain(cause, this.view.shedding?.explanation);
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

  /**
   * Lets the view decide again: ends the hold, the suspension and the offline breaker. This happens
   * when the generation changes, or when a mode applies.
   */
  followView(): void {
    this.endHold();
    this.breaker = undefined;
    this.suspended = false;
    this.unansweredAt = Infinity;
    this.probes = this.probes.nextGeneration();
  }

  /** Forgets this client's failures and probes, because the cluster has closed the circuit. */
  onClosed(): void {
    this.own.close();
    this.probes = new Probes();
  }

  /** Begins a suspension, unless this one was obeyed before. */
  suspend({ revision, reason, remaining_ms: remaining }: wire.Suspension, now: number): void {
    // The revision, a position in the cluster's log of events, identifies the suspension.
    if (revision === this.lastSuspension) return;
    this.suspended = true;
    this.lastSuspension = revision;
    // A suspension means that this client's own calls fail, so the simulated breaker opens too.
    this.own.open(this.view.offline, now);
    this.offlineBreaker(now)?.inherit(reason, now + (remaining ?? Infinity));
  }

  /** Forgets what identifies the old cluster's views, because another cluster has replaced it. */
  onNewCluster(): void {
    // With an empty tag, a node sends the whole view. With revision 0, any view counts as newer.
    this.view.tag = "";
    this.view.revision = this.lastSuspension = 0;
  }

  private admitsAll(state: State, now: number): boolean {
    const view = this.heard.forcing(now) ?? this.view;
    // A ramp is a time after the circuit has closed, in which it admits a rising fraction of the
    // calls.
    if (!this.breaker) return view.admit === "all" && !this.hold && !view.shedding && now >= view.rampUntil;
    const choice = this.offlineChoice();
    return choice === "allow" || (choice === "local" && state === "closed");
  }

  /**
   * Sets a timer for the next change that time alone causes: the end of a heard mode, an open
   * period, a silence or a ramp. So observers and the log learn of that change even if no call
   * comes.
   */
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
