/**
 * Says when the client registers a circuit, and whether calls wait for the answer.
 *
 * The cluster counts the calls of a circuit only after a client has *registered* it. A registration
 * creates the circuit in the cluster, with the policy that the program declares. It travels in a
 * `Sync`, the request with which a client also reports its calls. The answer is a *view*, the
 * cluster's message that says whether to admit the circuit's calls.
 *
 * A view can say that the circuit is *missing*, which means that the cluster does not have it. The
 * client's reaction depends on the cause:
 *
 * - The circuit is new, or the cluster has removed it because it was idle. The next call registers
 *   it. If the cluster refuses, for example because it is full, calls do not try again for 10 s.
 * - Somebody has *unregistered* the circuit, that is, deleted it on purpose. Calls must not bring
 *   it back. Only an explicit registration by the program does.
 *
 * The cluster tells the two causes apart by *revisions*, which are positions in its log of events.
 * Each view has one. The client sends the revision at which it last saw the circuit exist, and the
 * circuit stays missing if it was unregistered after that. For example, the client sends 900, and
 * an operator has unregistered the circuit at 950. So the cluster does not create it again.
 *
 * Registering a circuit that exists usually leaves its policy as it is. With the option
 * `followDeployment`, the registration has the flag `follow`. Its policy then replaces the one that
 * an earlier release of the program has declared. The client sends that flag until the cluster has
 * answered it once, and again after the circuit was missing.
 *
 * If a policy does not apply as declared, the cluster's answer has a *note* that says why. The
 * client logs each kind of note once.
 *
 * Times are in milliseconds. See "Register" in docs/internals/protocol.md.
 */

import type { State } from "../base/errors.js";
import { now as clock } from "../base/time.js";
import type * as wire from "../base/wire.js";
import type { View } from "./view.js";

/** For this long after a refusal, no call registers the circuit. */
const REFUSAL_PAUSE = 10_000;

/**
 * What the program has declared about a circuit. The program can make several objects for one
 * circuit, and they all use the same declaration.
 */
export interface Declaration {
  readonly name: wire.Name;
  readonly registration: wire.Registration;
  /** The program's functions that are called when the circuit's state changes. */
  readonly observers: Set<(state: State) => void>;
}

export class Registration {
  /** The revision of the last view in which the circuit existed. */
  seen = 0;
  /** Until this time, calls wait for the answer to a registration. 0 if none is on its way. */
  awaitUntil = 0;
  /** After a refusal, no call registers the circuit before this time. */
  retryAt = 0;
  /** Whether the cluster has said that somebody has unregistered the circuit. */
  private unregistered = false;
  private wasMissing = false;
  /** Whether a call has found the circuit without a view before. */
  private wasCalled = false;
  /** Whether the cluster has answered a registration with `follow`. Later ones omit the flag. */
  private hasFollowed = false;
  /** The kinds of notes that have been logged. */
  private readonly noted = new Set<string>();

  constructor(
    private readonly declaration: Declaration,
    /** The longest time for which calls wait for the answer to a registration. */
    private readonly waitLimit: number,
    /** Asks a background task to send the registration. */
    private readonly send: () => void,
  ) {}

  get policy(): wire.Policy {
    return this.declaration.registration.policy ?? {};
  }

  /** Returns the registration for a Sync. It has `follow` only while that is needed. */
  message(): wire.Registration {
    const { registration } = this.declaration;
    return { ...registration, follow: this.hasFollowed ? undefined : registration.follow };
  }

  /**
   * Returns what a Sync says about this circuit. That is its name, the revision `seen`, the
   * registration if one is allowed now, and a `tag`. The tag identifies the view that the client
   * has, so that the node can leave out an unchanged view.
   */
  wanted(tag: string): wire.Wanted {
    const { name } = this.declaration;
    const register = !this.unregistered && clock() >= this.retryAt ? this.message() : undefined;
    return { name, tag, seen: this.seen, register };
  }

  /**
   * Sends the registration. It does nothing if the circuit is unregistered, if a registration is on
   * its way, or if the cluster has refused one in the last 10 s.
   */
  request(now: number): void {
    if (this.unregistered || this.awaitUntil || now < this.retryAt) return;
    this.awaitUntil = now + this.waitLimit;
    this.send();
  }

  /**
   * Handles a call that finds no view, and registers the circuit if that is allowed.
   *
   * The client can have sent the registration long before the first call, at its start. The wait
   * for the answer then begins anew, so that the first call can wait for the whole `waitLimit`.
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

  /** Takes note of a new view. `unregistered` says that somebody has deleted the circuit. */
  onView(view: View, unregistered: boolean): void {
    if (view.missing) this.hasFollowed = false;
    else this.seen = view.revision;
    // The circuit was missing, and exists again. A process of an older release may have registered
    // it, with an old policy. So this process sends its own policy again.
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

  /** Returns whether to log a note of this kind, and remembers it if so. */
  takeNote(kind: string): boolean {
    // A note of the kind `kept` says that the circuit has kept a policy other than the declared
    // one, because the registration had no `follow`. A program that uses `follow` sends the flag
    // only at first. So its later registrations can get that note, which would mislead.
    if (this.noted.has(kind) || (kind === "kept" && this.declaration.registration.follow)) return false;
    this.noted.add(kind);
    return true;
  }

  /** Forgets what the old cluster has said, because another one has replaced it. */
  onNewCluster(): void {
    this.seen = 0;
    this.unregistered = this.hasFollowed = false;
  }
}
