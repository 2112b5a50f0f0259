/**
 * A gate is everything that this process knows about one circuit, so that calls are decided without
 * a request to the cluster. It ties the other modules of this folder together: calls tell it how
 * they have ended, and the background tasks tell it what the nodes say. See "Gates and views" in
 * docs/internals/protocol.md.
 */

import type { State } from "../base/errors.js";
import type { CircuitName, Outcome } from "../base/hooks.js";
import { onAbort } from "../base/signals.js";
import { awaited } from "../base/time.js";
import * as wire from "../base/wire.js";
import type { Failure } from "../outcome/failure.js";
import { Backlog } from "./backlog.js";
import type { GateContext } from "./context.js";
import { Nesting } from "./nesting.js";
import { Permits } from "./permits.js";
import { Recorder } from "./recorder/recorder.js";
import type { Urgency } from "./recorder/report-buffer.js";
import { type Declaration, Registration } from "./registration.js";
import { CircuitState } from "./state.js";
import type { Ticket } from "./ticket.js";
import { isMissing, rulesOf, View } from "./view.js";

/** The milliseconds between requests for a permit, while they get no answer. */
const UNANSWERED_PAUSE = 1000;

/** What gates ask of the background tasks. No method waits or runs code of the program. */
export interface Tasks {
  /** Sends the circuit's outcomes now, instead of with the next periodic report. */
  report(gate: Gate, urgency?: Urgency): void;
  /** Includes the circuit in the periodic reports, as often as its view says, until it is idle. */
  reportRegularly(gate: Gate): void;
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
  /** The name as hooks get it. */
  readonly circuit: CircuitName;
  readonly state: CircuitState;
  readonly registration: Registration;
  readonly recorder: Recorder;
  readonly permits: Permits;
  readonly nesting = new Nesting();
  readonly backlog = new Backlog();
  /**
   * Whether `state.report` came on a stream. Other answers then do not replace it, because only a
   * stream can ask for the next success to be reported at once.
   */
  streamed = false;
  /** The calls and consumers that wait for a change. */
  private waiters = 0;
  /** The number of the client's gates so far, at the last use of this one. */
  usedAt = 0;
  /** The client has given up the gate, which gets no more views. */
  isForgotten = false;

  constructor(
    readonly context: GateContext,
    private readonly tasks: Tasks,
    readonly declaration: Declaration,
  ) {
    // Until the first view comes, the circuit has the rules of its declared policy.
    const view = new View(
      rulesOf(declaration.registration.policy ?? {}, context.standalone),
      context.clock.now(),
    );
    this.name = declaration.name;
    this.label = wire.labelOf(this.name);
    this.circuit = Object.freeze({ name: this.name.identifier, scope: this.name.scope });
    this.state = new CircuitState(context, this.label, declaration.registration, view, (...change) =>
      tasks.announce(this, ...change),
    );
    this.registration = new Registration(declaration, context.settings.firstViewTimeout, () => {
      tasks.register(this);
    });
    this.recorder = new Recorder(
      context,
      this.state,
      (urgency) => tasks.report(this, urgency),
      () => tasks.reportRegularly(this),
    );
    // A permit is given back by reporting its probe as ignored.
    this.permits = new Permits(
      () => tasks.acquire(this),
      (grant) => this.recorder.end(grant, "ignored"),
    );
  }

  /** Whether no call runs, and nothing waits or listens. */
  get isIdle(): boolean {
    return this.recorder.running + this.waiters + this.declaration.observers.size === 0;
  }

  get view(): View {
    return this.state.view;
  }

  /** An empty tag always gets the view, which a last known mode needs. */
  get tag(): string {
    return this.state.lastKnownMode.isKnown ? "" : this.view.tag;
  }

  /** This circuit's entry for a `Sync`. */
  wanted(): wire.Wanted {
    return this.registration.wanted(this.view.missing ? "" : this.tag);
  }

  /** Begins to count an admitted call. */
  begin(ticket: Ticket): Ticket {
    this.recorder.begin(ticket);
    this.nesting.begin(ticket, !!this.view.shedding);
    return ticket;
  }

  /** Counts the end of an admitted call, and returns the outcome as which it has counted. */
  end(ticket: Ticket, outcome: "success" | "ignored" | Failure): Outcome {
    const recorded = this.recorder.end(ticket, outcome);
    this.nesting.release(ticket);
    if (ticket.slotOwner && recorded === "failure") ticket.slotOwner.innerFailures++;
    // The call was a probe. Other calls can be waiting for its end.
    if (ticket.probes) {
      ticket.probes.onEnd(ticket, recorded);
      this.state.changed();
    }
    return recorded;
  }

  /** Counts an item of a call's stream. That can free its slot, or end its probe. */
  item(ticket: Ticket): void {
    const { running, probes } = ticket;
    if (running && this.recorder.item(ticket) && probes) {
      probes.onEnd(ticket, "success");
      [ticket.probes, ticket.permit] = [undefined, ""];
      this.state.changed();
    }
    this.nesting.release(ticket);
  }

  /** Ends after `delay`, at a change of the circuit, or when `signal` aborts. */
  async sleep(delay: number, signal: AbortSignal | undefined): Promise<void> {
    const stops: (() => void)[] = [];
    this.waiters++;
    await awaited(
      new Promise<void>((wake) => {
        stops.push(this.context.clock.after(delay, wake), this.state.changes.listen(wake));
        if (signal) stops.push(onAbort(signal, wake));
      }),
    );
    this.waiters--;
    for (const stop of stops) stop();
  }

  /** Applies a view, unless a newer one is known. `streamed` says that a stream has sent it. */
  onView(message: wire.View, streamed: boolean): void {
    const { state, context } = this;
    const now = context.clock.now();
    // For a missing circuit, the rules of the program's declared policy apply.
    const own = isMissing(message) && rulesOf(this.registration.policy, context.standalone, message.offline);
    const view = new View({ ...message, ...own }, now);
    if (message.report && (streamed || !this.streamed)) {
      state.report = message.report;
      this.streamed = streamed;
      this.recorder.reportNextSuccess ||= !!message.report.next_success;
      if (this.recorder.isActive) this.tasks.reportRegularly(this);
    }
    if (view.revision >= state.view.revision) {
      this.replaceView(view, now);
      state.lastKnownMode.onView(view, context.cluster);
      this.recorder.load.follow(message.limit, now);
      this.registration.onView(view, !!message.unregistered);
      const { suspension } = message;
      if (suspension?.sessions?.some((id) => context.sessions.includes(id))) state.suspend(suspension, now);
    }
    if (message.error) this.registration.onRefused();
    state.changed();
  }

  /** Takes a view from a node without a quorum. Only its mode is used. */
  onViewWithoutQuorum(message: wire.View, cluster: string): void {
    this.state.lastKnownMode.remember(new View(message, this.context.clock.now()), cluster, this.view);
    this.state.changed();
  }

  onRefused(): void {
    this.registration.onRefused();
    this.state.changed();
  }

  /** Takes the answer about a permit. A refusal has no `grant`, and a `pause` in milliseconds. */
  onPermit(grant: Ticket | undefined, pause = 0): void {
    this.state.unansweredAt = Infinity;
    this.permits.onAnswer(grant, this.context.clock.now() + pause);
    this.permits.returnUnused(this.view.generation);
    this.state.changed();
  }

  /** A half-open circuit goes offline if its requests for a permit keep getting no answer. */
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

  /** Forgets the recent failures, because the process was paused for seconds. */
  onResumed(): void {
    this.state.endHold();
    this.state.breaker?.window.clear();
    this.recorder.forgetCalls();
  }

  /** Forgets the revisions and generations of a cluster that another one has replaced. */
  onNewCluster(): void {
    // The waiting outcomes count only in the new cluster's totals.
    this.recorder.buffer.expire(Infinity);
    this.state.onNewCluster();
    this.registration.onNewCluster();
  }

  private replaceView(view: View, now: number): void {
    const { state, context, permits } = this;
    const cluster = view.missing ? "" : context.cluster;
    const isNew = view.generation !== state.view.generation || cluster !== state.cluster;
    if (isNew || view.modeUntil) {
      // A newer decision ends all that this client has decided by itself.
      state.followView();
      // The clients of a large fleet must not all ask for a permit at once.
      permits.askAt = view.admit === "ask" ? now + Math.random() * context.extraWait : 0;
    }
    // Calls of the old generation must not count for a failure rate in the new one.
    if (isNew) this.recorder.forgetCalls();
    if (isNew && view.admit === "all") state.onClosed();
    // The retry delay has begun to grow before the half-open view arrives, so it goes on then.
    if (isNew && !(state.view.admit === "none" && view.admit === "ask")) state.retryDelay.reset();
    // The backoff ends when the circuit admits calls in another way.
    const admitsAlike =
      view.admit === state.view.admit && view.shedding?.isDown === state.view.shedding?.isDown;
    if (isNew || view.modeUntil || !admitsAlike) state.backoffEnd = 0;
    state.view = view;
    state.cluster = cluster;
    permits.returnUnused(view.generation);
  }
}
