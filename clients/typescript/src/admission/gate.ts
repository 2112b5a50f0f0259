/** One circuit in one process: joins its parts, and hands them what the nodes say. */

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
  /** Whether a stream has sent `state.report`. */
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

  /** The tag of the view. It is empty if the circuit needs the view even without a change. */
  get tag(): string {
    return this.state.heard.isKnown || !this.recorder.offline.isEmpty ? "" : this.view.tag;
  }

  /** The entry of `circuits` in a Sync. */
  wanted(): wire.Wanted {
    return this.registration.wanted(this.view.missing ? "" : this.tag);
  }

  /** Counts the end of an admitted call, and says as what. */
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

  onViewWithoutQuorum(message: wire.View, cluster: string): void {
    this.state.heard.hear(new View(message, this.context.clock.now()), cluster, this.view);
    this.state.changed();
  }

  onRefused(): void {
    this.registration.onRefused();
    this.state.changed();
  }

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

  onReported(): void {
    const { state } = this;
    const [hadProbe, hadHold] = [state.probes.onReported(), state.hold?.sent];
    // The slot of that probe is free.
    if (hadProbe) this.permits.askAt = 0;
    if (hadHold) state.endHold();
    if (hadProbe || hadHold) state.changed();
  }

  /** The process has stood still, so its failures are old. */
  onResumed(): void {
    this.state.endHold();
    this.state.breaker?.window.clear();
    this.recorder.forgetCalls();
  }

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
