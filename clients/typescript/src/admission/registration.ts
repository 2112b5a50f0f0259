/**
 * Says when the client registers a circuit, and whether calls wait for the answer.
 *
 * The cluster counts the calls of a circuit only after a client has *registered* it, with the
 * policy that the program declares. A circuit that the cluster does not have is *missing*. That has
 * two causes, which need opposite answers:
 *
 * - The circuit is new, or the cluster has removed it because it was idle. The next call registers
 *   it. If the cluster refuses, for example because it is full, calls do not try again for 10 s.
 * - Somebody has *unregistered* it. Then it must stay gone until the program registers it
 *   explicitly.
 *
 * An existing circuit usually keeps its policy. If the program lets the policy *follow* the
 * deployment, its first registration replaces the policy that earlier code has declared. The
 * cluster answers with a *note* if a policy does not apply as declared, and the client logs each
 * kind of note once.
 *
 * The answer to a registration is a *view*, the cluster's message that says whether to admit calls.
 * Each view has a *revision*, its position in the cluster's log. For example, the client last saw
 * the circuit at revision 900, and says so. If an operator unregistered it at 950, it stays
 * missing.
 *
 * `Sync` is the request that carries registrations and reports. Times are in milliseconds. See
 * "Register" in docs/internals/protocol.md.
 */

import type { State } from "../base/errors.js";
import { now as clock } from "../base/time.js";
import type * as wire from "../base/wire.js";
import type { View } from "./view.js";

const REFUSAL_PAUSE = 10_000;

/**
 * What the program has said about a circuit. All of a client's objects for that circuit share it.
 */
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

  /** Sends the registration, unless the circuit is unregistered, asked for or just refused. */
  request(now: number): void {
    if (this.unregistered || this.awaitUntil || now < this.retryAt) return;
    this.awaitUntil = now + this.waitLimit;
    this.send();
  }

  /**
   * Handles a call that finds no view. The first such call gets the whole wait, even if the client
   * has sent the registration long before, at its start.
   */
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

  /** Lets the program register the circuit even if somebody has unregistered it. */
  forgetRemoval(): void {
    this.seen = this.retryAt = 0;
    this.unregistered = false;
  }

  onView(view: View, unregistered: boolean): void {
    if (view.missing) this.hasFollowed = false;
    else this.seen = view.revision;
    // Follow the deployment again: an older process may have registered its old policy.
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
    // The note `kept` says that the circuit has kept another policy. Only the first registration
    // has `follow`, so later ones can get this note without a reason.
    if (this.noted.has(kind) || (kind === "kept" && this.declaration.registration.follow)) return false;
    this.noted.add(kind);
    return true;
  }

  onNewCluster(): void {
    this.seen = 0;
    this.unregistered = this.hasFollowed = false;
  }
}
