/** Decides about the calls of one circuit in one process: "Decide" in docs/protocol.md. */

import { RejectedError, type State } from "./errors.js";
import type { Failure } from "./failure.js";
import type { Feed } from "./feed.js";
import { LocalBreaker } from "./local-breaker.js";
import { Item, type Kind, Outcomes, type Taken } from "./outcomes.js";
import type { Runtime } from "./runtime.js";
import { awaited, later, now as clock, Signal } from "./time.js";
import { isMissing, Reporting, rulesOf, View } from "./view.js";
import * as wire from "./wire.js";

const RETRY_SOON = 100;
const OFFLINE_PROBE_TIMEOUT = 30_000;
const REGISTER_PAUSE = 10_000;

/** What the program has said about a circuit. All its handles of one client share this. */
export interface Declaration {
  readonly name: wire.Name;
  readonly registration: wire.Registration;
  readonly observers: Set<(state: State) => void>;
}

/** An admitted call. */
export class Ticket {
  slowAt = Infinity;
  wasSlow = false;

  constructor(
    /** Undefined without a view. */
    readonly generation: number | undefined,
    readonly cluster: string,
    readonly began: number,
    readonly permit = "",
  ) {}
}

export type Admission = Ticket | RejectedError;

/** Consecutive failures of this process that count for one rule. */
interface Run {
  readonly began: number;
  failures: number;
  unpicked: number;
}

export class Gate {
  readonly name: wire.Name;
  readonly outcomes = new Outcomes();
  view: View;
  report = new Reporting({});
  /** Whether `report` is that of a stream. */
  streamed = false;
  /** Undefined for a client without a cluster. */
  feed: Feed | undefined;
  /** The revision of the last view in which the circuit existed. */
  seen = 0;
  /** The cluster of `view`, or "" if that is missing. */
  private cluster = "";
  private breaker: LocalBreaker | undefined;
  private readonly runs = new Map<string, Run>();
  private reportNextSuccess = false;
  private recoveredAt = -Infinity;
  // Waiting calls and observers.
  private readonly changes = new Signal();
  private waiting = 0;
  private announced: State = "closed";
  private expiryTimer: NodeJS.Timeout | undefined;
  // Slow calls.
  private readonly timed = new Set<Ticket>();
  private slowCheck: { at: number; timer: NodeJS.Timeout } | undefined;
  // Registration.
  private unregistered = false;
  private registerAt = 0;
  private awaitViewUntil = 0;
  // Holds, suspensions and probes.
  private hold: { until: number; reason: string; sent: boolean } | undefined;
  private suspended = false;
  private lastSuspension = 0;
  private grant: Ticket | undefined;
  private askAt = 0;

  constructor(
    readonly runtime: Runtime,
    readonly declaration: Declaration,
  ) {
    this.name = declaration.name;
    this.view = new View(rulesOf(declaration.registration.policy), clock());
  }

  // Admission

  /** A promise only if the call must wait, for up to `acquireTimeout`. `signal` rejects it. */
  admit(signal?: AbortSignal | null): Admission | Promise<Admission> {
    const now = this.runtime.time();
    const deadline = now + this.runtime.settings.acquireTimeout;
    const answer = this.decide(now, deadline);
    return typeof answer === "number" ? awaited(this.wait(answer, deadline, signal)) : answer;
  }

  private async wait(until: number, deadline: number, signal?: AbortSignal | null): Promise<Admission> {
    const wake = (): void => this.changes.notify();
    signal?.addEventListener("abort", wake);
    this.waiting++;
    try {
      let answer: Admission | number = until;
      while (typeof answer === "number") {
        await this.changes.wait(answer - clock());
        signal?.throwIfAborted();
        answer = this.decide(this.runtime.time(), deadline);
      }
      return answer;
    } finally {
      signal?.removeEventListener("abort", wake);
      this.waiting--;
      this.returnUnusedPermit();
    }
  }

  /** The answer, or the time until which the caller waits for a change. */
  private decide(now: number, deadline: number): Admission | number {
    const { view } = this;
    const freshAt = this.feed?.need(now) ?? 0;
    if (!this.isOffline(now)) {
      if (view.missing) this.register(now);
      const until = Math.min(deadline, view.missing ? this.awaitViewUntil : freshAt);
      if (now < until) return until;
    }
    const breaker = this.localBreaker(now);
    if (breaker) return this.decideLocally(breaker, now);
    if (this.hold) {
      if (now < deadline) return Math.min(deadline, this.hold.until);
      return this.reject(view.state, this.hold.reason, RETRY_SOON);
    }
    if (view.admit === "none") return this.reject(view.state, view.reason, view.retryAt - now);
    if (view.admit === "ask") return this.decideProbe(now, deadline);
    if (now < view.rampUntil && Math.random() >= view.admittedShare(now)) {
      return this.reject(view.state, "the circuit has just closed", RETRY_SOON);
    }
    return this.start(view.generation, this.cluster, now);
  }

  private decideProbe(now: number, deadline: number): Admission | number {
    const { grant, view } = this;
    if (grant) {
      this.grant = undefined;
      return this.start(grant.generation, grant.cluster, now, grant.permit);
    }
    if (now < this.askAt || now >= deadline) {
      return this.reject(view.state, view.reason, Math.max(this.askAt - now, RETRY_SOON));
    }
    this.runtime.requester.acquire(this);
    return deadline;
  }

  private decideLocally(breaker: LocalBreaker, now: number): Admission {
    const choice = this.suspended || this.runtime.alone ? "local" : this.runtime.settings.onUnreachable;
    if (choice === "reject") {
      return this.reject("open", "the cluster does not decide about this circuit now", 1000);
    }
    const state = this.state(now);
    if (choice === "allow" || state === "closed") return this.start(this.view.generation, this.cluster, now);
    if (state === "open" || breaker.probe) {
      return this.reject(state, breaker.reason, breaker.probe ? RETRY_SOON : breaker.retryAt - now);
    }
    const ticket = this.start(0, "", now);
    breaker.probe = ticket;
    breaker.retryAt = now + OFFLINE_PROBE_TIMEOUT;
    return ticket;
  }

  private isOffline(now: number): boolean {
    return !this.feed || now >= this.feed.offlineAt;
  }

  /** The breaker of this process, if it decides now. */
  private localBreaker(now: number): LocalBreaker | undefined {
    const { view, hold } = this;
    const offline = this.isOffline(now) && now >= view.modeUntil;
    if (!(offline || view.missing || this.suspended || (hold && now >= hold.until))) {
      this.breaker = undefined;
    } else if (!this.breaker) {
      this.breaker = new LocalBreaker();
      if (hold) {
        this.breaker.enter("open", hold.reason, now + view.offline.open);
      } else if ((view.admit === "none" || view.admit === "ask") && !view.modeUntil) {
        this.breaker.enter("open", view.reason, view.admit === "none" ? view.retryAt : now);
      }
    }
    return this.breaker;
  }

  private start(generation: number | undefined, cluster: string, now: number, permit?: string): Ticket {
    const ticket = new Ticket(generation, cluster, now, permit);
    if (this.view.slow) {
      ticket.slowAt = now + this.view.slow;
      this.timed.add(ticket);
      this.checkSlowCallsAt(ticket.slowAt);
    }
    return ticket;
  }

  private reject(state: State, reason: string | undefined, wait: number): RejectedError {
    this.outcomes.old.summary.rejected++;
    const retryAfter = wait < Infinity ? Math.max(Math.ceil(wait), 0) : undefined;
    // In an outage each call is rejected, and a stack trace would be most of the cost.
    const { stackTraceLimit } = Error;
    Reflect.set(Error, "stackTraceLimit", 0);
    const error = new RejectedError(wire.labelOf(this.name), state, reason, retryAfter);
    Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
    return error;
  }

  // State

  /** What this process knows. The observers learn of each change that this finds. */
  state(now: number): State {
    const breaker = this.localBreaker(now);
    const state = breaker ? breaker.stateAt(now) : this.view.state;
    if (state !== this.announced) {
      this.runtime.announce(this, this.announced, state, (breaker ?? this.view).reason);
      this.announced = state;
      this.awaitExpiry();
    }
    return state;
  }

  /** Lets observers learn that the local breaker is half-open, also without calls. */
  private awaitExpiry(): void {
    clearTimeout(this.expiryTimer);
    if (this.breaker?.state !== "open") return;
    this.expiryTimer = later(this.breaker.retryAt - clock(), () => {
      this.state(clock());
      this.awaitExpiry();
    });
  }

  changed(): void {
    this.state(clock());
    this.awaitExpiry();
    this.changes.notify();
  }

  get failureCount(): number {
    return Math.max(0, ...Array.from(this.runs.values(), (run) => run.failures));
  }

  /** Opens or closes the circuit of a client without a cluster. */
  force(state: State, reason: string | undefined, expiry = this.view.offline.open): void {
    this.localBreaker(clock())?.enter(state, reason, clock() + expiry);
    this.runs.clear();
    this.changed();
  }

  // Outcomes

  /** Counts the end of a call, and returns the time. */
  end(ticket: Ticket, kind: "successes" | "failures" | "ignored", failure?: Failure): number {
    const now = this.runtime.time();
    this.outcomes.expire(this.oldBefore(now));
    if (ticket.slowAt < Infinity && this.timed.delete(ticket) && now >= ticket.slowAt) {
      this.countSlow(ticket, now);
    }
    const isProbe = ticket.permit !== "" || this.breaker?.probe === ticket;
    const ignored = failure && this.view.classes.get(failure.errorClass)?.ignored;
    if (kind === "ignored" || ignored || (isProbe && this.wasInterrupted(ticket))) {
      if (this.breaker?.probe === ticket) this.breaker.probe = undefined;
      if (!ticket.wasSlow) this.record(ticket, "ignored", now);
    } else if (!(ticket.wasSlow && ticket.permit)) {
      this.countResult(ticket, failure, now);
      if (this.breaker) this.state(now);
    }
    return now;
  }

  /** A call during which the process stood still says nothing about the dependency. */
  private wasInterrupted(ticket: Ticket): boolean {
    return ticket.began < this.runtime.resumedAt;
  }

  private countResult(ticket: Ticket, failure: Failure | undefined, now: number): void {
    const { report, view, runtime } = this;
    const kind = failure ? "failures" : "successes";
    const share = Math.min(report.share ?? 0, runtime.maxShare) * (failure ? report.failureFactor : 1);
    const picked = report.share === undefined || ticket.permit !== "" || Math.random() < share;
    const item = this.record(ticket, kind, now, failure);
    if (picked) item.picked.add(kind, 1);
    if (failure?.retryAfter && report.retryAfter) {
      item.complete = true;
      runtime.reporter.hurry(this);
    }
    const breaker = this.localBreaker(now);
    if (breaker?.probe === ticket) this.endLocalProbe(breaker, failure, now);
    const current = ticket.generation === view.generation && ticket.cluster === this.cluster;
    if (ticket.permit || !(current || ticket.generation === undefined) || this.wasInterrupted(ticket)) return;

    if (failure ? report.failures : this.reportNextSuccess) runtime.reporter.hurry(this);
    else if (picked && report.share !== undefined) runtime.reporter.hurry(this, { canWait: true });
    if (failure) {
      this.reportNextSuccess ||= report.failures && report.share === undefined;
      this.extendRun(item, failure, picked, now);
    } else {
      this.reportNextSuccess = false;
      if (this.runs.size > 0) this.runs.clear();
    }
    if (
      breaker?.state === "closed" &&
      view.offline.rate &&
      breaker.reachesRate(!!failure, view.offline, now)
    ) {
      breaker.enter("open", failure?.reason ?? "too many calls fail", now + view.offline.open);
    }
  }

  private ruleOf(failure: Failure): string {
    return this.view.classes.has(failure.errorClass) ? failure.errorClass : "";
  }

  private extendRun(item: Item, failure: Failure, picked: boolean, now: number): void {
    const { view, breaker } = this;
    const { settings, reporter } = this.runtime;
    const rule = (item.rule = this.ruleOf(failure));
    const run = this.runs.get(rule) ?? { began: now, failures: 0, unpicked: 0 };
    this.runs.set(rule, run);
    run.failures++;
    if (!picked) run.unpicked++;
    const limit = view.classes.get(rule)?.holdAfter ?? (breaker ? view.offline.failures : view.holdAfter);
    if (run.failures < limit) return;
    if (breaker) {
      if (breaker.state === "closed") breaker.enter("open", failure.reason, now + view.offline.open);
    } else if (!this.hold) {
      if (now - run.began <= limit * this.report.burst) item.picked.add("failures", run.unpicked);
      reporter.hurry(this);
      if (settings.onUnreachable === "allow") this.runs.clear();
      else this.hold = { until: now + settings.acquireTimeout, reason: failure.reason, sent: false };
    }
  }

  private endLocalProbe(breaker: LocalBreaker, failure: Failure | undefined, now: number): void {
    if (failure) {
      breaker.enter("open", failure.reason, now + this.view.offline.open);
    } else {
      breaker.enter("closed");
      this.runs.clear();
      this.suspended = false;
      this.recoveredAt = now;
    }
  }

  private record(ticket: Ticket, kind: Kind, now: number, failure?: Failure): Item {
    const { runtime, outcomes, view } = this;
    const { permit, wasSlow } = ticket;
    const foreign = ticket.cluster !== "" && ticket.cluster !== runtime.cluster;
    const generation = foreign || (!permit && this.wasInterrupted(ticket)) ? 0 : ticket.generation;
    // Otherwise late calls between current ones would use up the items.
    const late = generation !== undefined && generation < (view.generation ?? 1);
    const item =
      runtime.alone || (late && !permit && !(generation && failure?.retryAfter))
        ? outcomes.old
        : outcomes.itemFor(generation, permit, failure && this.ruleOf(failure), now);
    item.add(kind, failure, wasSlow);
    if (permit) {
      runtime.reporter.hurry(this);
    } else if (this.report.needsPeriod && generation && generation === view.generation) {
      const { period } = outcomes;
      period.add(kind, failure, wasSlow);
      period.began = Math.min(period.began, now);
      if (period.summary.calls >= this.report.everyCalls) {
        runtime.reporter.hurry(this, { regular: true });
      }
    }
    return item;
  }

  private checkSlowCallsAt(at: number): void {
    if (at >= (this.slowCheck?.at ?? Infinity)) return;
    clearTimeout(this.slowCheck?.timer);
    this.slowCheck = { at, timer: later(at - clock(), () => this.countSlowCalls()) };
  }

  private countSlowCalls(): void {
    const now = this.runtime.time();
    this.slowCheck = undefined;
    this.outcomes.expire(this.oldBefore(now));
    for (const ticket of this.timed) {
      if (now < ticket.slowAt) this.checkSlowCallsAt(ticket.slowAt);
      else if (this.timed.delete(ticket)) this.countSlow(ticket, now);
    }
  }

  private countSlow(ticket: Ticket, now: number): void {
    if (ticket.permit && this.wasInterrupted(ticket)) return;
    this.record(ticket, "slow", now);
    ticket.wasSlow = true;
    if (this.report.slowCalls) this.runtime.reporter.hurry(this);
  }

  /** Outcomes from before this time must not open the circuit. */
  oldBefore(now: number): number {
    const { runtime } = this;
    const age = Math.max(
      this.view.offline.window,
      2 * Math.min(runtime.reporter.interval, this.report.every),
    );
    return Math.max(this.recoveredAt, runtime.resumedAt, now - age);
  }

  /** The process has stood still, so its failures are old. */
  onResumed(): void {
    this.endHold();
    this.breaker?.forgetCalls();
  }

  // Reports

  take(regular: boolean): Taken[] {
    this.outcomes.expire(this.oldBefore(this.runtime.time()));
    const taken = this.outcomes.take(this.name, this.report, this.view.generation, regular);
    if (this.hold) this.hold.sent = true;
    return taken;
  }

  onReported(): void {
    if (!this.hold?.sent) return;
    this.endHold();
    this.changed();
  }

  private endHold(): void {
    this.hold = undefined;
    this.runs.clear();
  }

  // Registration

  /** The entry of `circuits` in a Sync. */
  wanted(): wire.Wanted {
    const registers = !this.unregistered && clock() >= this.registerAt;
    const register = registers ? this.declaration.registration : undefined;
    return { name: this.name, tag: this.view.missing ? "" : this.view.tag, seen: this.seen, register };
  }

  register(now: number): void {
    if (this.unregistered || this.awaitViewUntil || now < this.registerAt) return;
    this.awaitViewUntil = now + this.runtime.settings.acquireTimeout;
    this.runtime.requester.register(this);
  }

  /** The program wants the circuit, even if somebody has unregistered it. */
  forgetRemoval(): void {
    if (!this.view.missing) return;
    this.seen = this.registerAt = 0;
    this.unregistered = false;
  }

  onRefused(): void {
    this.registerAt = clock() + REGISTER_PAUSE;
    this.awaitViewUntil = 0;
    this.changed();
  }

  // Views and permits

  onView(message: wire.View, streamed: boolean): void {
    const now = clock();
    const own = isMissing(message) && rulesOf(this.declaration.registration.policy, message.offline);
    const view = new View({ ...message, ...own }, now);
    if (message.report && (streamed || !this.streamed)) {
      this.report = new Reporting(message.report);
      this.streamed = streamed;
      this.reportNextSuccess ||= this.report.nextSuccess;
      this.runtime.reporter.reportWithin(this.report.every);
    }
    if (view.revision >= this.view.revision) {
      this.replaceView(view, now);
      this.unregistered = view.missing && (this.unregistered || !!message.unregistered);
      if (this.unregistered || !view.missing) this.registerAt = this.awaitViewUntil = 0;
      if (message.suspension) this.obey(message.suspension, now);
    }
    if (message.error) this.onRefused();
    this.changed();
  }

  private replaceView(view: View, now: number): void {
    const cluster = view.missing ? "" : this.runtime.cluster;
    const isNew = view.generation !== this.view.generation || cluster !== this.cluster;
    if (isNew || view.modeUntil) {
      this.endHold();
      this.breaker = undefined;
      this.suspended = false;
      // Otherwise all clients of a large fleet would ask for a permit at once.
      this.askAt = view.admit === "ask" ? now + Math.random() * this.runtime.patience : 0;
    }
    if (isNew) this.outcomes.period = new Item(0);
    if (!view.missing) this.seen = view.revision;
    this.view = view;
    this.cluster = cluster;
    this.returnUnusedPermit();
  }

  private obey(suspension: wire.Suspension, now: number): void {
    const named = this.runtime.reporter.sessions.some((session) => suspension.sessions?.includes(session));
    if (!named || suspension.revision === this.lastSuspension) return;
    this.suspended = true;
    this.lastSuspension = suspension.revision;
    this.localBreaker(now)?.enter("open", suspension.reason, now + (suspension.remaining_ms ?? Infinity));
  }

  onPermit(grant: Ticket | undefined, pause = 0): void {
    this.grant = grant;
    this.askAt = clock() + pause;
    this.returnUnusedPermit();
    this.changed();
  }

  private returnUnusedPermit(): void {
    const { grant } = this;
    if (!grant || (this.waiting > 0 && grant.generation === this.view.generation)) return;
    this.grant = undefined;
    if (grant.permit) this.end(grant, "ignored");
  }

  onNewCluster(): void {
    this.outcomes.expire(Infinity);
    this.view.tag = "";
    this.view.revision = this.seen = this.lastSuspension = 0;
    this.unregistered = false;
  }
}
