/** Creates the gates of a client's circuits, and starts and stops its tasks. */

import { Gate, type Tasks } from "../admission/gate.js";
import type { Declaration } from "../admission/registration.js";
import { messageOf, type State } from "../base/errors.js";
import { ignoredOptions } from "../base/policy.js";
import { MAX_NAMES, type Settings } from "../base/settings.js";
import { detached, now as clock, Signal, soon } from "../base/time.js";
import * as wire from "../base/wire.js";
import { Connection } from "../transport/connection.js";
import { Cluster } from "./cluster.js";
import { Context } from "./context.js";
import { type Feed, MAX_CIRCUITS } from "./feed.js";
import { Poller } from "./poller.js";
import { Reporter } from "./reporter.js";
import { Requester } from "./requester.js";
import type { Subscription } from "./subscription.js";
import { Watcher } from "./watcher.js";

const EXIT_TIMEOUT = 1000;
/** More clients than this are probably made for single requests. */
const MANY_CLIENTS = 50;

/** The runtimes that report their last outcomes when the process runs out of work. */
const running = new Set<Runtime>();

export class Runtime {
  readonly context: Context;
  readonly cluster: Cluster;
  readonly reporter: Reporter;
  readonly subscriptions = new Set<Subscription>();
  /** The number of gates so far, which is the clock of their last uses. */
  added = 0;
  maxGates = MAX_NAMES;
  private readonly gates = new Map<string, Gate>();
  private readonly requester: Requester;
  private feeds: Feed[] = [];
  /** The gates that have stayed at the last forgetting. */
  private kept = 0;
  /** What `onConnectivity` was told last. */
  online: boolean | undefined;
  private exitFailed = false;
  private closing: Promise<boolean> | undefined;
  private readonly tasks: Tasks = {
    report: (gate, urgency) => this.reporter.flushEarly(gate, urgency),
    reportRegularly: (gate) => this.reporter.activate(gate),
    register: (gate) => this.requester.register(gate),
    acquire: (gate) => this.requester.acquire(gate),
    announce: (...change) => this.announce(...change),
  };

  constructor(settings: Settings, alone: boolean) {
    this.context = new Context(settings, alone || settings.endpoints.length === 0);
    this.cluster = new Cluster(this.context, this.gates);
    this.reporter = new Reporter(this.cluster);
    this.requester = new Requester(this.cluster);
  }

  get connected(): boolean {
    return this.feeds.length > 0 && this.feeds.every((feed) => feed.offlineAt === Infinity);
  }

  private resume(since: number, now: number): void {
    this.context.log.write("debug", `the process was paused for ${Math.round(now - since)} ms`);
    this.context.nodes.forgetAttempts();
    for (const gate of this.gates.values()) gate.onResumed();
    for (const feed of this.feeds) feed.resume(since, now);
  }

  /** Creates the gate of a circuit that has none. From now on, the circuit is watched. */
  addGate(declaration: Declaration): Gate {
    if (this.gates.size >= Math.max(this.maxGates, this.kept + this.maxGates / 2))
      detached(() => this.forgetIdle());
    const gate = new Gate(this.context, this.tasks, declaration);
    gate.usedAt = ++this.added;
    this.gates.set(wire.keyOf(declaration.name), gate);
    this.warnOfIgnored(gate.registration.policy);
    if (!this.context.alone) detached(() => this.watch(gate));
    return gate;
  }

  /** The gate of a circuit that is in use. */
  findGate(declaration: Declaration): Gate | undefined {
    return this.gates.get(wire.keyOf(declaration.name));
  }

  warnOfIgnored(policy: wire.Policy): void {
    if (!this.context.standalone) return;
    for (const option of ignoredOptions(policy)) {
      this.context.log.warnOnce(`a standalone client ignores the option ${option}, which needs a cluster`);
    }
  }

  private watch(gate: Gate): void {
    if (this.added === 1) this.start();
    this.feedWithCapacity(Infinity).add(gate);
    gate.registration.request(this.context.clock.now());
  }

  /** A new feed is offline from `offlineAt` at the latest. */
  private feedWithCapacity(offlineAt: number): Feed {
    const last = this.feeds.at(-1);
    if (last && last.gates.length < MAX_CIRCUITS) return last;
    const type = this.context.settings.stream ? Watcher : Poller;
    const feed = new type(this.cluster, () => this.tellConnectivity(), offlineAt);
    this.feeds.push(feed);
    for (const task of [feed, feed.search]) void this.repeat(() => task.step(), feed);
    return feed;
  }

  /** Forgets the idle gates of the half that was used least recently. */
  private forgetIdle(): void {
    const byUse = [...this.gates].sort(([, a], [, b]) => a.usedAt - b.usedAt);
    for (const [key, gate] of byUse.slice(0, -this.maxGates / 2)) {
      if (!gate.isIdle) continue;
      this.gates.delete(key);
      gate.isForgotten = true;
      gate.permits.returnUnused();
    }
    // If most gates must stay, not each new name may cause a search.
    this.kept = this.gates.size;
    if (this.context.alone || this.kept === byUse.length) return;
    // A feed can only gain gates. So those that stay move to new feeds, which they fill.
    const old = this.feeds.filter(
      ({ gates }) => gates.length < MAX_CIRCUITS || gates.some((gate) => gate.isForgotten),
    );
    const offlineAt = Math.min(...old.map((feed) => feed.offlineAt));
    const moved = old.flatMap((feed) => feed.retire());
    this.feeds = this.feeds.filter((feed) => !feed.isRetired);
    for (const gate of moved) if (!gate.isForgotten) this.feedWithCapacity(offlineAt).add(gate);
  }

  private start(): void {
    for (const task of [this.reporter, this.requester]) {
      const connection = new Connection(this.context);
      void this.repeat(() => task.step(connection));
    }
    this.context.clock.stalls.start((since, now) => this.resume(since, now));
    this.context.nodes.onUnreachable = () => {
      this.reporter.wake();
      for (const gate of this.gates.values()) gate.state.changes.notify();
    };
    if (running.size === 0) process.on("beforeExit", reportBeforeExit).on("exit", giveUpAtExit);
    if (running.add(this).size === MANY_CLIENTS) {
      this.context.log.write(
        "warn",
        `${MANY_CLIENTS} clients are open: share one, or close those that are done`,
      );
    }
  }

  private tellConnectivity(): void {
    const { settings, log, alone } = this.context;
    const offline = this.feeds.some((feed) => clock() >= feed.offlineAt);
    // Between the loss of a node and `unreachableAfter`, the client is neither.
    if (alone || !(offline || this.connected) || this.online === !offline) return;
    this.online = !offline;
    soon(() => log.guard("OpenTelemetry", () => settings.telemetry?.onConnectivity(!offline)));
    soon(() => log.guard("onConnectivity", () => settings.onConnectivity?.(!offline)));
  }

  /** Runs a task from after the current call until the client or `feed` ends. It never rejects. */
  private async repeat(step: () => Promise<void>, feed?: Feed): Promise<void> {
    await Promise.resolve();
    while (!this.context.alone && !feed?.isRetired) {
      try {
        await step();
      } catch (error) {
        this.context.log.warn("a task of the client failed, and continues in a second", messageOf(error));
        await new Signal().wait(1000);
      }
    }
  }

  /** Tells the observers, after the gate is done. Without a cluster, this is also an event. */
  private announce(gate: Gate, previous: State, state: State, reason: string | undefined): void {
    for (const observer of gate.declaration.observers) soon(() => observer(state));
    if (!this.context.alone) return;
    for (const subscription of this.subscriptions) subscription.offer(gate.name, previous, state, reason);
  }

  /** Node.js emits `beforeExit` again after this flush, so a failed flush is not repeated. */
  async reportBeforeExit(): Promise<void> {
    this.returnPermits();
    if (this.exitFailed || !this.reporter.hasWork) return;
    if (this.feeds.every((feed) => clock() >= feed.offlineAt)) return;
    this.exitFailed = !(await this.reporter.flush(EXIT_TIMEOUT, false));
  }

  flush(timeout: number, waitsIfUnreachable = true): Promise<boolean> {
    this.returnPermits();
    return this.reporter.flush(timeout, waitsIfUnreachable);
  }

  close(timeout: number): Promise<boolean> {
    return (this.closing ??= this.flush(timeout, false).finally(() => this.stop()));
  }

  private returnPermits(): void {
    for (const gate of this.gates.values()) gate.permits.returnUnused();
  }

  private stop(): void {
    if (!this.context.alone) this.reporter.giveUp("the cluster has not taken them before the close");
    this.context.alone = this.context.hasEnded = true;
    for (const gate of this.gates.values()) gate.state.changes.notify();
    this.context.clock.stalls.stop();
    this.context.rejectionLog.stop();
    running.delete(this);
    if (running.size === 0) process.off("beforeExit", reportBeforeExit).off("exit", giveUpAtExit);
    for (const part of [...this.subscriptions, ...this.context.connections]) part.close();
    for (const feed of this.feeds) feed.stop();
    for (const task of [this.reporter, this.requester]) task.wake();
  }
}

function giveUpAtExit(): void {
  const cause = "the process ends before the cluster has them. Before process.exit, await client.close()";
  for (const runtime of running) runtime.reporter.giveUp(cause);
}

function reportBeforeExit(): void {
  for (const runtime of running) void runtime.reportBeforeExit();
}
