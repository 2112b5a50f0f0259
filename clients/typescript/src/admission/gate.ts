/**
 * The gate: all that one process knows about one circuit.
 *
 * `Gate` joins the parts of this folder. Calls tell it how they have ended, and the client's
 * background tasks tell it what the nodes say. For example, `onView` gets the news that the circuit
 * is open. It replaces the view, gives back an unused permit, and wakes the waiting calls, which
 * `decide.ts` then rejects.
 *
 * Terms:
 *
 * - A *view* is the cluster's message about one circuit: whether to admit calls, and when to report
 *   them.
 * - A *generation* is a number that rises with each change of the circuit's state. A call belongs
 *   to the generation that has admitted it, and only calls of the current one can change the state.
 * - A *revision* is a position in the cluster's log of events. The view with the higher one is
 *   newer.
 * - A *ticket* is the record of an admission, with which the end of the call is counted.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
 *   enough to open the circuit.
 * - A *suspension* is the cluster's order that this client alone stops calling, because only its
 *   calls fail.
 * - A *mode* is an operator's order, such as `forced_open`. A *heard* mode comes from a node
 *   without a quorum, which is a node that is cut off from the majority.
 * - *Advice* is the time to retry of a call that is rejected after the open period. It grows while
 *   callers keep returning.
 * - The *backoff* is a short pause that the client recommends to consumers of queues after a
 *   rejection.
 * - `Sync` is the request with which a client reports, registers circuits, asks for permits and
 *   reads views.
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

/** The pause between requests for a permit while the circuit is offline for lack of answers. */
const UNANSWERED_PAUSE = 1000;

/** What gates ask of the background tasks. No method waits or runs code of the program. */
export interface Tasks {
  report(gate: Gate, urgency?: Urgency): void;
  reportWithin(limit: number): void;
  register(gate: Gate): void;
  acquire(gate: Gate): void;
  announce(gate: Gate, previous: State, state: State, reason: string | undefined): void;
}

export class Gate {
  readonly name: wire.Name;
  /** The name as messages show it. */
  readonly label: string;
  readonly state: CircuitState;
  readonly registration: Registration;
  readonly recorder: Recorder;
  readonly permits: Permits;
  readonly nesting = new Nesting();
  readonly backlog = new Backlog();
  /**
   * Whether a stream of views has sent `state.report`. A response to a Sync then cannot replace it.
   */
  streamed = false;

  constructor(
    readonly context: GateContext,
    private readonly tasks: Tasks,
    readonly declaration: Declaration,
  ) {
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
    this.permits = new Permits(
      () => tasks.acquire(this),
      (grant) => this.recorder.end(grant, "ignored"),
    );
  }

  get view(): View {
    return this.state.view;
  }

  /**
   * Identifies the known view, so that a node need not send it again. It is empty if the circuit
   * needs the view even without a change.
   */
  get tag(): string {
    return this.state.heard.isKnown || !this.recorder.offline.isEmpty ? "" : this.view.tag;
  }

  /** The entry of `circuits` in a Sync. */
  wanted(): wire.Wanted {
    return this.registration.wanted(this.view.missing ? "" : this.tag);
  }

  /** Counts the end of an admitted call, and returns the outcome as which it has counted. */
  end(ticket: Ticket, outcome: "success" | "ignored" | Failure): Outcome {
    if (ticket.canShare) this.nesting.end();
    const recorded = this.recorder.end(ticket, outcome);
    if (ticket.slotOwner && recorded === "failure") ticket.slotOwner.innerFailures++;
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
    const own = isMissing(message) && rulesOf(this.registration.policy, context.standalone, message.offline);
    const view = new View({ ...message, ...own }, now);
    if (message.report && (streamed || !this.streamed)) {
      state.report = new Reporting(message.report);
      this.streamed = streamed;
      this.recorder.reportNextSuccess ||= state.report.nextSuccess;
      this.tasks.reportWithin(state.report.every);
    }
    if (view.revision >= state.view.revision) {
      this.replaceView(view, now);
      state.heard.onView(view, context.cluster);
      this.recorder.load.follow(message.limit, now);
      this.registration.onView(view, !!message.unregistered);
      const { suspension } = message;
      if (suspension?.sessions?.some((id) => context.sessions.includes(id))) state.suspend(suspension, now);
      // A view does not show that requests for permits get answers again.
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
   * Handles the answer to a request for a permit. `grant` is undefined for a refusal. The client
   * does not ask again for `pause` milliseconds.
   */
  onPermit(grant: Ticket | undefined, pause = 0): void {
    this.state.unansweredAt = Infinity;
    this.recorder.onOnline();
    this.permits.onAnswer(grant, this.context.clock.now() + pause);
    this.permits.returnUnused(this.view.generation);
    this.state.changed();
  }

  /** A request for a permit has been neither granted nor refused. */
  onNoAnswer(askedAt: number, pause: number): void {
    const { state, context } = this;
    const now = context.clock.now();
    if (state.view.admit === "ask") {
      state.unansweredAt = Math.min(state.unansweredAt, askedAt + context.settings.unreachableAfter);
    }
    this.permits.askAt = now + (now >= state.unansweredAt ? UNANSWERED_PAUSE : pause);
    state.changed();
  }

  /** Handles the answer to a report, which can end a hold or the wait for a probe. */
  onReported(): void {
    const { state } = this;
    const [hadProbe, hadHold] = [state.probes.onReported(), state.hold?.sent];
    // That probe has ended, so the cluster may have a permit again.
    if (hadProbe) this.permits.askAt = 0;
    if (hadHold) state.endHold();
    if (hadProbe || hadHold) state.changed();
  }

  /** Forgets the recent failures, because the process has stood still for seconds. */
  onResumed(): void {
    this.state.endHold();
    this.state.breaker?.window.clear();
    this.recorder.forgetCalls();
  }

  /** Forgets what holds only in the old cluster, after a restore has replaced it. */
  onNewCluster(): void {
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
      state.followView();
      // Otherwise all clients of a large fleet would ask for a permit at once.
      permits.askAt = view.admit === "ask" ? now + Math.random() * context.extraWait : 0;
    }
    if (isNew) this.recorder.forgetCalls();
    if (isNew && view.admit === "all") state.onClosed();
    // The advice begins when the open period ends, which is before the view says so.
    if (isNew && !(state.view.admit === "none" && view.admit === "ask")) state.advice.reset();
    const admitsAlike =
      view.admit === state.view.admit && view.shedding?.isDown === state.view.shedding?.isDown;
    if (isNew || view.modeUntil || !admitsAlike) state.backoffEnd = 0;
    state.view = view;
    state.cluster = cluster;
    permits.returnUnused(view.generation);
  }
}
