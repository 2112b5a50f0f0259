/**
 * The gate: all that one process knows about one circuit.
 *
 * `Gate` joins the parts of this folder. Calls tell it how they have ended. The client's background
 * tasks tell it what the nodes of the cluster say. For example, `onView` gets the news that the
 * circuit is open. It stores the new view, gives an unused permit back to the cluster, and wakes
 * the waiting calls, which are then rejected.
 *
 * Terms:
 *
 * - A *view* is the cluster's message about one circuit. It tells the client whether to admit
 *   calls, and when to report their outcomes.
 * - A *generation* is a number that the cluster raises with each change of the circuit's state. A
 *   call keeps the generation in which it was admitted. Only calls of the current generation can
 *   change the state.
 * - A *ticket* is the record that a call gets when it is admitted. The client needs it to count the
 *   call's outcome.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *hold* begins when this client alone has had enough failures in a row to open the circuit.
 *   New calls then wait until the cluster has answered the report of these failures.
 * - A *mode* is an operator's order that overrules the policy, such as `forced_open`. A node has a
 *   *quorum* while it is in touch with a majority of the nodes. A *heard* mode comes from a node
 *   without a quorum, and can be out of date. The client obeys it only if it finds no node with a
 *   quorum.
 * - A client is *offline* when it has had no working cluster for some time, by default 3 s. A
 *   single circuit is also offline when its requests for permits have had no answer for that time.
 * - A circuit is *missing* while the cluster does not have it. A client *registers* the circuit to
 *   create it there.
 */

import type { State } from "../base/errors.js";
import type { Outcome } from "../base/hooks.js";
import * as wire from "../base/wire.js";
import type { Failure } from "../outcome/failure.js";
import { Backlog } from "./backlog.js";
import type { GateContext } from "./context.js";
import { Nesting } from "./nesting.js";
import { Permits } from "./permits.js";
import { Recorder, type Urgency } from "./recorder.js";
import { type Declaration, Registration } from "./registration.js";
import { CircuitState } from "./state.js";
import type { Ticket } from "./ticket.js";
import { isMissing, Reporting, rulesOf, View } from "./view.js";

/**
 * The milliseconds between requests for a permit, once the circuit is offline because such requests
 * get no answer.
 */
const UNANSWERED_PAUSE = 1000;

/** What gates ask of the background tasks. No method waits or runs code of the program. */
export interface Tasks {
  /** Sends the circuit's outcomes now, instead of with the next periodic report. */
  report(gate: Gate, urgency?: Urgency): void;
  /** Makes the next periodic report go within `limit` milliseconds. */
  reportWithin(limit: number): void;
  register(gate: Gate): void;
  /** Asks the cluster for a permit. */
  acquire(gate: Gate): void;
  /** Tells the program that the circuit's state has changed. */
  announce(gate: Gate, previous: State, state: State, reason: string | undefined): void;
}

export class Gate {
  readonly name: wire.Name;
  /** The name as messages show it. */
  readonly label: string;
  /** Knows what decides about calls now: the view, a hold, or a breaker in this process. */
  readonly state: CircuitState;
  readonly registration: Registration;
  /** Counts the outcomes of calls, and says when to report them. */
  readonly recorder: Recorder;
  /** Keeps a permit until a call takes it. */
  readonly permits: Permits;
  /** Tells whether a call begins inside another call of this circuit. */
  readonly nesting = new Nesting();
  /** Spreads the times to retry of the calls that an adaptive circuit rejects. */
  readonly backlog = new Backlog();
  /**
   * Whether the rules for reports, `state.report`, came on a stream, a lasting connection on which
   * a node sends each changed view at once. Other answers then do not replace the rules, because
   * only a stream can ask for the next success to be reported at once.
   */
  streamed = false;

  constructor(
    readonly context: GateContext,
    private readonly tasks: Tasks,
    readonly declaration: Declaration,
  ) {
    // Until the first view comes, the circuit has only the rules of its declared policy. A
    // standalone client, which has no cluster, keeps these rules.
    const view = new View(
      rulesOf(declaration.registration.policy ?? {}, context.standalone),
      context.clock.now(),
    );
    this.name = declaration.name;
    this.label = wire.labelOf(this.name);
    this.state = new CircuitState(context, this.label, view, (...change) => tasks.announce(this, ...change));
    this.registration = new Registration(declaration, context.settings.firstViewTimeout, () => {
      tasks.register(this);
    });
    this.recorder = new Recorder(context, this.state, (urgency) => tasks.report(this, urgency));
    // The protocol has no request that gives a permit back. The client reports its probe as
    // ignored.
    this.permits = new Permits(
      () => tasks.acquire(this),
      (grant) => this.recorder.end(grant, "ignored"),
    );
  }

  get view(): View {
    return this.state.view;
  }

  /**
   * Identifies the content of the known view, so that a node need not send it again.
   *
   * An empty tag always gets the view. Two things need that: a heard mode, which the next view
   * replaces, and the report of the calls that ran while the client was offline.
   */
  get tag(): string {
    return this.state.heard.isKnown || !this.recorder.offline.isEmpty ? "" : this.view.tag;
  }

  /**
   * Returns this circuit's name, tag and registration for a `Sync`, the request with which a client
   * reports outcomes and reads views.
   */
  wanted(): wire.Wanted {
    return this.registration.wanted(this.view.missing ? "" : this.tag);
  }

  /** Counts the end of an admitted call, and returns the outcome as which it has counted. */
  end(ticket: Ticket, outcome: "success" | "ignored" | Failure): Outcome {
    // `canShare` marks a call whose admission also covers the calls of this circuit inside it.
    // `nesting` counts such calls while they run.
    if (ticket.canShare) this.nesting.end();
    const recorded = this.recorder.end(ticket, outcome);
    // `slotOwner` is the call inside which this one ran, and whose admission it has used. After too
    // many such failures, the calls inside it need their own admission.
    if (ticket.slotOwner && recorded === "failure") ticket.slotOwner.innerFailures++;
    // The call was a probe. Other calls can be waiting for its end.
    if (ticket.probes) {
      ticket.probes.onEnd(ticket, recorded);
      this.state.changed();
    }
    return recorded;
  }

  /** Applies a view, unless a newer one is known. `streamed` says that a stream has sent it. */
  onView(message: wire.View, streamed: boolean): void {
    const { state, context } = this;
    const now = context.clock.now();
    // For a missing circuit, the rules of the program's declared policy apply.
    const own = isMissing(message) && rulesOf(this.registration.policy, context.standalone, message.offline);
    const view = new View({ ...message, ...own }, now);
    if (message.report && (streamed || !this.streamed)) {
      state.report = new Reporting(message.report);
      this.streamed = streamed;
      this.recorder.reportNextSuccess ||= state.report.nextSuccess;
      this.tasks.reportWithin(state.report.every);
    }
    // A revision is a position in the cluster's log of events, so a higher one is newer.
    if (view.revision >= state.view.revision) {
      this.replaceView(view, now);
      // This drops a heard mode, unless that is newer than the view.
      state.heard.onView(view, context.cluster);
      // In an overload, the view of an adaptive circuit limits how many calls run at a time.
      this.recorder.load.follow(message.limit, now);
      // `unregistered` says that somebody has deleted the circuit, so calls must not create it
      // again.
      this.registration.onView(view, !!message.unregistered);
      // A suspension is the cluster's order that this client alone rejects its calls, because only
      // they fail. It names clients by their sessions, the random ids under which they report.
      const { suspension } = message;
      if (suspension?.sessions?.some((id) => context.sessions.includes(id))) state.suspend(suspension, now);
      // If the cluster was unreachable, it may have to learn now how the calls went meanwhile. But
      // a view alone does not bring back a circuit that is offline for lack of answers about
      // permits.
      if (state.isOffline(now) || now < state.unansweredAt) this.recorder.onOnline();
    }
    if (message.error) this.registration.onRefused();
    state.changed();
  }

  /** Takes a view from a node without a quorum. Only its mode is used. */
  onViewWithoutQuorum(message: wire.View, cluster: string): void {
    this.state.heard.hear(new View(message, this.context.clock.now()), cluster, this.view);
    this.state.changed();
  }

  /** Handles the cluster's refusal to register the circuit. */
  onRefused(): void {
    this.registration.onRefused();
    this.state.changed();
  }

  /**
   * Handles the answer to a request for a permit. `grant` is the cluster's yes, the ticket for one
   * call. It is undefined for a refusal. The client does not ask again for `pause` milliseconds.
   */
  onPermit(grant: Ticket | undefined, pause = 0): void {
    // An answer has come, so the circuit is no longer offline for lack of one.
    this.state.unansweredAt = Infinity;
    this.recorder.onOnline();
    this.permits.onAnswer(grant, this.context.clock.now() + pause);
    // The grant is kept only if it belongs to the current generation.
    this.permits.returnUnused(this.view.generation);
    this.state.changed();
  }

  /**
   * Handles a request for a permit that was neither granted nor refused. The request began at
   * `askedAt`, and the next one may follow after `pause`. If a half-open circuit keeps getting no
   * answers, it goes offline.
   */
  onNoAnswer(askedAt: number, pause: number): void {
    const { state, context } = this;
    const now = context.clock.now();
    // The view of a half-open circuit says "ask". At `unansweredAt`, this circuit goes offline.
    if (state.view.admit === "ask") {
      state.unansweredAt = Math.min(state.unansweredAt, askedAt + context.settings.unreachableAfter);
    }
    this.permits.askAt = now + (now >= state.unansweredAt ? UNANSWERED_PAUSE : pause);
    state.changed();
  }

  /** Handles the answer to a report, which can end a hold or the wait for a probe. */
  onReported(): void {
    const { state } = this;
    // `sent` says that the failures of the hold were in the report that is answered now.
    const [hadProbe, hadHold] = [state.probes.onReported(), state.hold?.sent];
    // That probe has ended, so the cluster may have a permit again.
    if (hadProbe) this.permits.askAt = 0;
    if (hadHold) state.endHold();
    if (hadProbe || hadHold) state.changed();
  }

  /** Forgets the recent failures, because the process has stood still for seconds. */
  onResumed(): void {
    this.state.endHold();
    // The breaker that decides without the cluster keeps its calls for a failure rate in `window`.
    this.state.breaker?.window.clear();
    this.recorder.forgetCalls();
  }

  /**
   * Forgets the revisions and generations of a cluster that another one has replaced. That happens
   * when an operator restores a backup.
   */
  onNewCluster(): void {
    // The waiting outcomes count only in the new cluster's statistics, and change no state. What
    // the calls have shown while the client was offline is dropped.
    this.recorder.outcomes.expire(Infinity);
    this.recorder.offline.clear();
    this.state.onNewCluster();
    this.registration.onNewCluster();
  }

  private replaceView(view: View, now: number): void {
    const { state, context, permits } = this;
    const cluster = view.missing ? "" : context.cluster;
    const isNew = view.generation !== state.view.generation || cluster !== state.cluster;
    if (isNew || view.modeUntil) {
      // The cluster or an operator has made a newer decision. That ends a hold, and all else that
      // this client has decided by itself.
      state.followView();
      // Wait for a random time before the first request for a permit. Otherwise all clients of a
      // large fleet would ask at once. `extraWait` is 0 in a small fleet.
      permits.askAt = view.admit === "ask" ? now + Math.random() * context.extraWait : 0;
    }
    // Calls of the old generation must not count for a failure rate in the new one.
    if (isNew) this.recorder.forgetCalls();
    if (isNew && view.admit === "all") state.onClosed();
    // The advice is the time to retry for calls that are rejected after the open period. It grows
    // while callers keep returning. When an open circuit ("none") becomes half-open ("ask"), the
    // advice goes on, because it has begun to grow before this view arrives.
    if (isNew && !(state.view.admit === "none" && view.admit === "ask")) state.advice.reset();
    // The backoff is a pause of 0.5 to 5 s after a rejection, in which a consumer of a queue should
    // take no messages. It ends when the circuit admits calls in another way. `isDown` says that an
    // adaptive circuit admits only a trickle of calls.
    const admitsAlike =
      view.admit === state.view.admit && view.shedding?.isDown === state.view.shedding?.isDown;
    if (isNew || view.modeUntil || !admitsAlike) state.backoffEnd = 0;
    state.view = view;
    state.cluster = cluster;
    permits.returnUnused(view.generation);
  }
}
