/** When a circuit is registered: "Register" in docs/internals/protocol.md. */

import type { State } from "../base/errors.js";
import { now as clock } from "../base/time.js";
import type * as wire from "../base/wire.js";
import type { View } from "./view.js";

const REFUSAL_PAUSE = 10_000;

/** What the program has said about a circuit. A client's handles of a circuit share it. */
export interface Declaration {
  readonly name: wire.Name;
  readonly registration: wire.Registration;
  readonly observers: Set<(state: State) => void>;
}

export class Registration {
  /** The revision of the last view in which the circuit existed. */
  seen = 0;
  /** Until this time, calls wait for the answer to the request. 0 without a request. */
  awaitUntil = 0;
  /** After a refusal, no call registers the circuit before this time. */
  retryAt = 0;
  private unregistered = false;
  private wasMissing = false;
  private wasCalled = false;
  /** Whether the cluster has answered a registration with `follow`. Only the first one counts. */
  private hasFollowed = false;
  private readonly noted = new Set<string>();

  constructor(
    private readonly declaration: Declaration,
    private readonly waitLimit: number,
    private readonly send: () => void,
  ) {}

  get policy(): wire.Policy {
    return this.declaration.registration.policy ?? {};
  }

  /** The field `register`. `Cluster.sync` adds the age of the process. */
  message(): wire.Registration {
    const { registration } = this.declaration;
    return { ...registration, follow: this.hasFollowed ? undefined : registration.follow };
  }

  /** The entry of `circuits` in a Sync. */
  wanted(tag: string): wire.Wanted {
    const { name } = this.declaration;
    const register = !this.unregistered && clock() >= this.retryAt ? this.message() : undefined;
    return { name, tag, seen: this.seen, register };
  }

  request(now: number): void {
    if (this.unregistered || this.awaitUntil || now < this.retryAt) return;
    this.awaitUntil = now + this.waitLimit;
    this.send();
  }

  /** A call finds no view. The first one has the whole wait, however long the start has taken. */
  onCall(now: number): void {
    if (!this.wasCalled && this.awaitUntil) this.awaitUntil = now + this.waitLimit;
    this.wasCalled = true;
    this.request(now);
  }

  /** Whether a call that finds no view would wait for the answer to a registration. */
  isAwaited(now: number): boolean {
    if (this.awaitUntil) return !this.wasCalled || now < this.awaitUntil;
    return !this.unregistered && now >= this.retryAt;
  }

  /** The program wants the circuit, even if somebody has unregistered it. */
  forgetRemoval(): void {
    this.seen = this.retryAt = 0;
    this.unregistered = false;
  }

  onView(view: View, unregistered: boolean): void {
    if (view.missing) this.hasFollowed = false;
    else this.seen = view.revision;
    // The process that has restored the circuit can be older than this one.
    if (this.wasMissing && !view.missing && this.message().follow) this.send();
    this.wasMissing = view.missing;
    this.unregistered = view.missing && (this.unregistered || unregistered);
    if (this.unregistered || !view.missing) this.retryAt = this.awaitUntil = 0;
  }

  onRefused(): void {
    this.retryAt = clock() + REFUSAL_PAUSE;
    this.awaitUntil = 0;
  }

  onFollowed(): void {
    this.hasFollowed = true;
  }

  /** Says whether the log needs a note of this kind. */
  takeNote(kind: string): boolean {
    // Later registrations of a policy that follows lack `follow`, so `kept` says nothing.
    if (this.noted.has(kind) || (kind === "kept" && this.declaration.registration.follow)) return false;
    this.noted.add(kind);
    return true;
  }

  onNewCluster(): void {
    this.seen = 0;
    this.unregistered = this.hasFollowed = false;
  }
}
