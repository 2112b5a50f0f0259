/**
 * Counts the outcomes of one circuit's calls, and says when to report them.
 *
 * A report to the cluster for each call would overload it. With only one report a second, a circuit
 * would open late. So most outcomes wait for a *regular* report, which goes about once a second. An
 * outcome that can change a decision causes an *early* report, which goes at once.
 *
 * For example, 100 successes cause no early report. The failure after them is reported at once,
 * together with those that still wait. The next success is also reported at once, because it resets
 * the cluster's count of consecutive failures.
 *
 * The recorder also acts on this client's own failures: it begins a hold, and opens and closes the
 * offline breaker. It ignores a timeout if the call has lost much of its time in this process, by
 * waiting for admission or in a stall.
 *
 * Terms:
 *
 * - A *view* is the cluster's message about one circuit. It tells the client whether to admit
 *   calls, and when to report their outcomes. `state.report` has its rules for reports, and
 *   `view.offline` its rules for the offline breaker.
 * - A *generation* is a number that the cluster raises with each change of the circuit's state. A
 *   call keeps the generation in which it was admitted. Only calls of the current generation can
 *   change the state.
 * - The *totals* are the circuit's statistics. An outcome that is reported with generation 0 counts
 *   only there, and changes no state.
 * - A *ticket* is the record that a call gets when it is admitted. The client needs it to count the
 *   call's outcome.
 * - An *item* is one entry of a report to the cluster. It sums up calls of one circuit and one
 *   generation.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *run* is a sequence of consecutive failures of this client. If the policy counts some kind of
 *   failure separately, that kind has a run of its own.
 * - A *hold* begins when this client alone has had enough failures in a row to open the circuit.
 *   New calls then wait until the cluster has answered the report of these failures.
 * - A call is *sampled* if the client has chosen it at random for a report at once. A large fleet
 *   cannot report every call at once, so the cluster counts its consecutive failures only among the
 *   sampled calls.
 * - The *offline breaker* is an ordinary circuit breaker in this process. It decides about calls
 *   while the cluster cannot. It also decides during a *suspension*, which is the cluster's order
 *   that this client alone rejects its calls, because only they fail.
 * - A *stall* is a time in which the process did not run, as in a long garbage collection.
 * - The *class* of a failure is a name such as `timeout` or `503`. A policy can have a *rule* for a
 *   class, which ignores its failures or counts them separately. All other failures count for the
 *   policy's *general rule*.
 *
 * Times are in milliseconds. See "Report" in docs/internals/protocol.md.
 */

import type { Outcome } from "../base/hooks.js";
import type * as wire from "../base/wire.js";
import type { Failure } from "../outcome/failure.js";
import type { GateContext } from "./context.js";
import { Load } from "./load.js";
import type { OfflineBreaker } from "./offline-breaker.js";
import { OfflineCalls } from "./offline-calls.js";
import { Item, type Kind, Outcomes, type Taken } from "./outcomes.js";
import { RateAlarm } from "./rate-alarm.js";
import { SlowCalls } from "./slow-calls.js";
import type { CircuitState } from "./state.js";
import type { Ticket } from "./ticket.js";

/** A wait or a stall that is shorter than this never causes a timeout to be ignored. */
const LOST_TIME = 10;
/** A timeout is ignored if the wait for admission took over this fraction of the whole time. */
const WAIT_PART = 0.1;
/** A timeout is also ignored if that wait and the stalls together took over this fraction. */
const STALL_PART = 0.5;

const CLOSED = "the client is closed";

/** Describes a report that the recorder wants sent now. */
export interface Urgency {
  /** Only sampled calls cause the report, so a busy node may delay it for a moment. */
  readonly canWait?: boolean;
  /** The report counts as a regular one. The cluster computes failure rates only from those. */
  readonly regular?: boolean;
}

export class Recorder {
  readonly outcomes = new Outcomes();
  /** The running calls and their durations, which the cluster needs for an adaptive circuit. */
  readonly load = new Load();
  /** What the calls have shown while the cluster was unreachable. */
  readonly offline = new OfflineCalls();
  /** Whether the next success causes an early report. */
  reportNextSuccess = false;
  /** The calls that have succeeded in this process. */
  successes = 0;
  /** When a probe of the offline breaker last succeeded. Earlier failures are out of date. */
  private recoveredAt = -Infinity;
  /**
   * Watches the running calls. A call is *slow* from the moment at which it has run for the
   * policy's `slow_call_duration`, even if it never ends.
   */
  private readonly slowCalls: SlowCalls;
  /**
   * Asks for a report when this client's own calls reach the failure rate that opens the circuit.
   */
  private readonly rateAlarm = new RateAlarm(() => this.hurry({ regular: true }));

  constructor(
    private readonly context: GateContext,
    private readonly state: CircuitState,
    /** Asks the client's background task to send this circuit's outcomes now. */
    private readonly hurry: (urgency?: Urgency) => void,
  ) {
    this.slowCalls = new SlowCalls(context.clock, (ticket, now) => this.countSlow(ticket, now));
  }

  /** Begins to watch an admitted call. */
  begin(ticket: Ticket): void {
    const { clock } = this.context;
    const { slow } = this.state.view;
    ticket.running = true;
    // At the call's end, these two marks show how long the process has stalled meanwhile, and
    // whether another call has succeeded.
    ticket.stalledBefore = clock.stalls.total;
    ticket.successesBefore = this.successes;
    // Make sure that the timer runs which detects stalls.
    clock.stalls.beginCall();
    if (this.state.report.load) this.load.begin(ticket);
    if (slow) this.slowCalls.add(ticket, slow);
  }

  /**
   * Keeps a call's own blocking code from counting as a stall. Use it right after the guarded code
   * has run. Otherwise a call that blocks the event loop until it times out would be ignored.
   */
  excuseBlocking(ticket: Ticket): void {
    ticket.stalledBefore += this.context.clock.blocked();
  }

  countRejection(): void {
    // `old` is the item for outcomes that count only in the totals.
    this.outcomes.old.summary.rejected++;
    // A closed client sends no more reports, so it counts the outcome as lost.
    if (this.context.closed) this.context.drop(1, CLOSED);
  }

  /** Counts the end of a call, and returns the outcome as which it has counted. */
  end(ticket: Ticket, outcome: "success" | "ignored" | Failure): Outcome {
    const { state, context } = this;
    const now = (ticket.endedAt = context.clock.now());
    const failure = typeof outcome === "string" ? undefined : outcome;
    if (ticket.running) context.clock.stalls.endCall();
    ticket.running = false;
    if (outcome === "success") this.successes++;
    this.load.end(ticket, outcome);
    if (context.closed) context.drop(1, CLOSED);
    // Outcomes that have waited too long now count only in the totals.
    this.outcomes.expire(this.oldBefore(now));
    this.slowCalls.remove(ticket, now);
    const ignored = failure ? this.ignores(ticket, failure) : outcome === "ignored";
    // Only a probe has `ticket.probes`. It is ignored if the process stood still while it ran.
    if (ignored || (ticket.probes && this.wasInterrupted(ticket))) {
      // An ignored probe of the offline breaker has shown nothing, so the next call may probe.
      if (state.breaker?.probe === ticket) state.breaker.probe = undefined;
      if (!ticket.wasSlow) this.record(ticket, "ignored", now);
      return "ignored";
    }
    // A slow probe with a permit was reported when it became slow, so its end does not count.
    if (!(ticket.wasSlow && ticket.permit)) {
      this.countResult(ticket, failure, now);
      // The result can have opened or closed the breaker. `at` tells the program's observers.
      if (state.breaker) state.at(now);
    }
    return failure ? "failure" : "success";
  }

  /** Returns the time before which outcomes are too old to change the circuit's state. */
  oldBefore(now: number): number {
    const { view, report } = this.state;
    const age = Math.max(view.offline.window, 2 * Math.min(this.context.reportInterval, report.every));
    return Math.max(this.recoveredAt, this.context.clock.stalls.resumedAt, now - age);
  }

  /** Removes the outcomes for a report. */
  take(name: wire.Name, regular: boolean): Taken[] {
    const { state, outcomes } = this;
    outcomes.expire(this.oldBefore(this.context.clock.now()));
    // The failures of a hold and the ended probes leave with this report. Its answer ends the hold,
    // and the wait of other calls for those probes.
    if (state.hold) state.hold.sent = true;
    state.probes.onSent();
    if (state.lastFailure?.isLarge) state.lastFailure.prepare();
    const taken = outcomes.take(name, state.report, state.view.generation, regular);
    taken.unshift(...this.offline.take(name, this.context.clock.now()));
    // For an adaptive circuit, each item also says how many calls run, and how long they take.
    if (state.report.load) {
      const share = Math.min(state.report.share ?? 0, this.context.maxShare);
      const load = this.load.state(share, this.context.clock.now());
      for (const { item } of taken) item.load = load;
    }
    return taken;
  }

  /**
   * Handles an answer of the cluster. If the client has decided without the cluster until now, this
   * can ask for a report of what those calls have shown.
   */
  onOnline(): void {
    this.offline.onOnline(this.state.view);
    if (this.offline.isDue) this.hurry();
  }

  /** Forgets the calls that count for a failure rate. */
  forgetCalls(): void {
    // `period` has the calls since the last regular report.
    this.outcomes.period = new Item(0);
    this.rateAlarm.clear();
  }

  /**
   * Whether a failure is ignored: the policy ignores its class, or it is a timeout of a call that
   * has lost too much time in this process.
   */
  private ignores(ticket: Ticket, { errorClass, isTimeout }: Failure): boolean {
    if (this.state.view.classes.ignores(errorClass)) return true;
    const lost = ticket.waited + this.context.clock.stalls.total - ticket.stalledBefore;
    const whole = ticket.waited + ticket.endedAt - ticket.began;
    const exceeds = (time: number, part: number): boolean => time >= LOST_TIME && time > part * whole;
    return isTimeout && (exceeds(ticket.waited, WAIT_PART) || exceeds(lost, STALL_PART));
  }

  /**
   * Whether the process had a stall of 3 s or more during the call. `resumedAt` is the end of the
   * last such stall. Such a call says nothing about the dependency.
   */
  private wasInterrupted(ticket: Ticket): boolean {
    return ticket.began < this.context.clock.stalls.resumedAt;
  }

  /** Counts a success or a failure, and asks for an early report if the view wants one. */
  private countResult(ticket: Ticket, failure: Failure | undefined, now: number): void {
    const { state } = this;
    const { report, view } = state;
    const kind = failure ? "failures" : "successes";
    // The view states the fraction to sample, and the node caps it for the whole client. Without a
    // `report.share`, the client does not sample, and all calls count as sampled.
    const share = Math.min(report.share ?? 0, this.context.maxShare) * (failure ? report.failureFactor : 1);
    const sampled = report.share === undefined || ticket.permit !== "" || Math.random() < share;
    const item = this.record(ticket, kind, now, failure);
    if (sampled) item.sampled.add(kind, 1);
    if (failure) {
      state.lastFailure = failure;
      state.lastFailedAt = now;
      // With a cluster, the next report lets go of a large text.
      if (this.context.alone && failure.isLarge) failure.prepare();
    }
    // The dependency has said when to try again, and the cluster wants that at once. An item states
    // only its last failure's time, so `complete` keeps later outcomes out of this one.
    if (failure?.retryAfter && report.retryAfter) {
      item.complete = true;
      this.hurry();
    }
    const breaker = state.offlineBreaker(now);
    // `own` simulates a breaker that sees only this client's calls, and rejects none. It times the
    // probes of the offline breaker, and a success resets it.
    if (failure) state.own.add(1, true, view.offline, now);
    else state.own.close();
    // `offline` later tells the cluster whether the dependency has recovered. It follows the calls
    // that run for lack of a cluster (`isCutOff`), and further ones until its report leaves
    // (`isDue`).
    if (this.offline.isDue || (breaker && !state.suspended && state.isCutOff(now))) {
      if (failure) this.offline.onFailure(now);
      else if (ticket.probes && ticket.probes === breaker?.probes) this.offline.probeBegan = ticket.began;
      if (!failure && !ticket.wasSlow) this.offline.onSuccess();
    }
    // A probe of the offline breaker that runs for 30 s is replaced by another one. Its failure
    // then no longer counts as that of the probe, but its success still closes the breaker.
    if (breaker && (failure ? breaker.probe === ticket : breaker.probes === ticket.probes)) {
      this.endOfflineProbe(breaker, failure, now);
    }
    // The rest applies only to ordinary calls of the current generation, and to those that were
    // admitted without a view.
    const current = ticket.generation === view.generation && ticket.cluster === state.cluster;
    if (ticket.permit || !(current || ticket.generation === undefined) || this.wasInterrupted(ticket)) return;

    if (failure ? report.failures : this.reportNextSuccess) this.hurry();
    else if (sampled && report.share !== undefined) this.hurry({ canWait: true });
    if (failure) {
      // The cluster must learn at once when the failures end. With sampling, the sampled successes
      // tell it that.
      this.reportNextSuccess ||= report.failures && report.share === undefined;
      this.extendRun(item, failure, sampled, now);
    } else {
      this.reportNextSuccess = false;
      if (state.runs.size > 0) state.runs.clear();
    }
    // The rest is for a policy with a failure rate. If this client's calls alone reach that rate,
    // it reports them, or opens the offline breaker. A client that is `alone` has no cluster to
    // tell.
    if (!view.offline.rate) return;
    if (report.rates && current && !this.context.alone) this.rateAlarm.add(!!failure, view.offline, now);
    if (breaker?.state === "closed" && breaker.window.add(!!failure, view.offline, now)) {
      breaker.enter("open", failure?.reason ?? "too many calls fail", now + view.offline.open);
    }
  }

  /**
   * Adds a failure to its run. If the run is now long enough to open the circuit, this opens the
   * offline breaker if that decides, and otherwise begins a hold.
   */
  private extendRun(item: Item, failure: Failure, sampled: boolean, now: number): void {
    const { state } = this;
    const { view, breaker, runs } = state;
    const { settings } = this.context;
    const rule = (item.rule = view.classes.ruleOf(failure.errorClass));
    const run = runs.get(rule) ?? { began: now, failures: 0, unsampled: 0 };
    runs.set(rule, run);
    run.failures++;
    if (!sampled) run.unsampled++;
    // A rule for a class has its own length, `holdAfter`. The general rule has one length for the
    // offline breaker, and one for a hold.
    const limit = view.classes.get(rule)?.holdAfter ?? (breaker ? view.offline.failures : view.holdAfter);
    // `forcing` is an operator's order that a node without a majority has told. It overrules the
    // run.
    if (run.failures < limit || state.heard.forcing(now)) return;
    if (breaker) {
      if (breaker.state === "closed") breaker.enter("open", failure.reason, now + view.offline.open);
    } else if (!state.hold) {
      // `burst` is the most time for each failure, on average, at which a run counts as fast.
      // Failures that come this fast are no coincidence. So they all count as sampled, and the
      // cluster sees the whole run.
      if (now - run.began <= limit * state.report.burst) item.sampled.add("failures", run.unsampled);
      this.hurry();
      // A program that allows all calls without the cluster gets no hold.
      if (settings.onUnreachable === "allow") return runs.clear();
      state.hold = { until: now + settings.acquireTimeout, reason: failure.reason, sent: false };
      // The simulated breaker opens too. If the offline breaker takes over from this hold, the
      // simulated one says when it probes.
      state.own.open(view.offline, now);
    }
  }

  /** Closes the offline breaker after its probe has succeeded, or else opens it again. */
  private endOfflineProbe(breaker: OfflineBreaker, failure: Failure | undefined, now: number): void {
    const { state } = this;
    if (failure) {
      const rules = state.view.offline;
      // An `inherited` opening was not caused by the breaker's own count of failures, but for
      // example by the cluster. A whole further open period can then be far too long. So the
      // breaker probes when one that saw only this client's calls would.
      const until = breaker.inherited ? state.own.retryAt(rules, now) : now + rules.open;
      breaker.enter("open", failure.reason, until);
    } else {
      breaker.enter("closed");
      state.runs.clear();
      state.suspended = false;
      this.recoveredAt = now;
    }
  }

  /** Adds an outcome to the item to which it belongs, and returns that item. */
  private record(ticket: Ticket, kind: Kind, now: number, failure?: Failure): Item {
    const { context, outcomes } = this;
    const { view, report } = this.state;
    const { permit, wasSlow } = ticket;
    // The generations of a cluster that another one has replaced mean nothing to the new one.
    const foreign = ticket.cluster !== "" && ticket.cluster !== context.cluster;
    const generation = foreign || (!permit && this.wasInterrupted(ticket)) ? 0 : ticket.generation;
    // A call is late if an earlier generation has admitted it. Late calls share the item `old`.
    // Otherwise each change between late and current calls would begin a new item, and only 128
    // items can wait. That does not apply to probes with a permit, or to failures with a time to
    // retry.
    const late = generation !== undefined && generation < (view.generation ?? 1);
    const item =
      context.alone || (late && !permit && !(generation && failure?.retryAfter))
        ? outcomes.old
        : outcomes.itemFor(
            generation,
            permit,
            failure && view.classes.ruleOf(failure.errorClass),
            now,
            failure,
          );
    item.add(kind, failure, wasSlow);
    // The facts are what the client has read from the error, such as a status or a code. For an
    // adaptive circuit, they include the call's duration.
    if (failure?.facts) outcomes.addFacts(item, failure, report.load ? now - ticket.began : undefined);
    // A client is `alone` if it has no cluster, or if the program has closed it. The item is then
    // never sent, and would keep the error's text in memory for ever.
    if (context.alone) item.failure = undefined;
    if (permit) {
      this.hurry();
    } else if (report.needsPeriod && generation && generation === view.generation) {
      // `period` has the calls since the last regular report. The cluster computes rates from them,
      // and can ask for that report after `everyCalls` calls.
      const { period } = outcomes;
      period.add(kind, failure, wasSlow);
      period.began = Math.min(period.began, now);
      if (period.summary.calls >= report.everyCalls) this.hurry({ regular: true });
    }
    return item;
  }

  private countSlow(ticket: Ticket, now: number): void {
    if (ticket.permit && this.wasInterrupted(ticket)) return;
    this.outcomes.expire(this.oldBefore(now));
    this.record(ticket, "slow", now);
    ticket.wasSlow = true;
    if (this.state.report.slowCalls) this.hurry();
  }
}
