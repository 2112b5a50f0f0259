/** All that a client has behind its circuits: creates their gates, and starts and stops its tasks. */

import { Cluster } from "./cluster.js";
import { Connection } from "./connection.js";
import { Context } from "./context.js";
import { messageOf, type State } from "./errors.js";
import { type Feed, MAX_CIRCUITS } from "./feed.js";
import { Gate, type Tasks } from "./gate/gate.js";
import type { Declaration } from "./gate/registration.js";
import { Poller } from "./poller.js";
import { Reporter } from "./reporter.js";
import { Requester } from "./requester.js";
import type { Settings } from "./settings.js";
import type { Subscription } from "./subscription.js";
import { now as clock, Signal } from "./time.js";
import { Watcher } from "./watcher.js";
import * as wire from "./wire.js";

const EXIT_TIMEOUT = 1000;

/** Those that report their last outcomes when the process runs out of work. */
const running = new Set<Runtime>();

export class Runtime {
  readonly context: Context;
  readonly cluster: Cluster;
  readonly reporter: Reporter;
  readonly subscriptions = new Set<Subscription>();
  private readonly gates = new Map<string, Gate>();
  private readonly requester: Requester;
  private readonly feeds: Feed[] = [];
  private exitFailed = false;
  private closing: Promise<boolean> | undefined;
  private readonly tasks: Tasks = {
    report: (gate, urgency) => this.reporter.hurry(gate, urgency),
    reportWithin: (limit) => this.reporter.reportWithin(limit),
    register: (gate) => this.requester.register(gate),
    acquire: (gate) => this.requester.acquire(gate),
    announce: (...change) => this.announce(...change),
  };

  constructor(settings: Settings, alone: boolean) {
    this.context = new Context(settings, alone);
    this.cluster = new Cluster(this.context, this.gates);
    this.reporter = new Reporter(this.cluster);
    this.requester = new Requester(this.cluster);
  }

  get connected(): boolean {
    return this.feeds.length > 0 && this.feeds.every((feed) => feed.offlineAt === Infinity);
  }

  private resume(since: number, now: number): void {
    this.context.log.write("debug", `the process has stood still for ${Math.round(now - since)} ms`);
    for (const gate of this.gates.values()) gate.onResumed();
    for (const feed of this.feeds) feed.resume(since, now);
  }

  /** The gate of a circuit. From its first use on, the circuit is watched. */
  gate(declaration: Declaration): Gate {
    const key = wire.keyOf(declaration.name);
    let gate = this.gates.get(key);
    if (!gate) {
      gate = new Gate(this.context, this.tasks, declaration);
      this.gates.set(key, gate);
      if (!this.context.alone) this.watch(gate);
    }
    return gate;
  }

  private watch(gate: Gate): void {
    const now = this.context.clock.now();
    let feed = this.feeds.at(-1);
    if (!feed) this.start();
    if (!feed || feed.gates.length === MAX_CIRCUITS) {
      feed = this.context.settings.stream ? new Watcher(this.cluster) : new Poller(this.cluster);
      this.feeds.push(feed);
      void this.repeat(feed.step.bind(feed));
    }
    feed.add(gate);
    gate.registration.request(now);
  }

  private start(): void {
    for (const task of [this.reporter, this.requester]) {
      const connection = new Connection(this.context);
      void this.repeat(() => task.step(connection));
    }
    this.context.clock.start((since, now) => this.resume(since, now));
    if (running.size === 0) process.on("beforeExit", reportBeforeExit);
    running.add(this);
  }

  /** Runs a task from after the current call until the client is closed. It never rejects. */
  private async repeat(step: () => Promise<void>): Promise<void> {
    await Promise.resolve();
    while (!this.context.alone) {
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
    for (const observer of gate.declaration.observers) queueMicrotask(() => observer(state));
    if (!this.context.alone) return;
    for (const subscription of this.subscriptions) subscription.offer(gate.name, previous, state, reason);
  }

  /** Node.js emits `beforeExit` again after this, so it must not try for ever. */
  async reportBeforeExit(): Promise<void> {
    if (this.exitFailed || !this.reporter.hasWork || !this.context.cluster) return;
    if (this.feeds.every((feed) => clock() >= feed.offlineAt)) return;
    this.exitFailed = !(await this.reporter.flush(EXIT_TIMEOUT, false));
  }

  close(timeout: number): Promise<boolean> {
    return (this.closing ??= this.reporter.flush(timeout).finally(() => this.stop()));
  }

  private stop(): void {
    this.context.alone = true;
    this.context.clock.stop();
    running.delete(this);
    if (running.size === 0) process.off("beforeExit", reportBeforeExit);
    for (const part of [...this.subscriptions, ...this.context.connections]) part.close();
    for (const task of [this.reporter, this.requester, ...this.feeds]) task.stop();
  }
}

function reportBeforeExit(): void {
  for (const runtime of running) void runtime.reportBeforeExit();
}
