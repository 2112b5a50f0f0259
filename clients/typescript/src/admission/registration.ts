/**
 * Says when the client registers a circuit, and whether calls wait for the answer. Times are in
 * milliseconds. See "Registration" in docs/internals/protocol.md.
 */

import type { State } from "../base/errors.js";
import { now as clock } from "../base/time.js";
import type * as wire from "../base/wire.js";
import type { View } from "./view.js";

/** For this long after a refusal, no call registers the circuit. */
const REFUSAL_PAUSE = 10_000;

/** What the program has declared. All its objects for one circuit share the declaration. */
export interface Declaration {
  readonly name: wire.Name;
  readonly registration: wire.Registration;
  /** The program has said that the policy does not follow its deployments. */
  keepsPolicy?: boolean;
  /** The program's functions that are called when the circuit's state changes. */
  readonly observers: Set<(state: State) => void>;
}

export function asksToFollow(registration: wire.Registration): boolean {
  return !!(registration.follow ?? registration.follow_by_default);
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
    return this.hasFollowed
      ? { ...registration, follow: undefined, follow_by_default: undefined }
      : { ...registration };
  }

  /** What a Sync says about this circuit. It has the registration if one is allowed now. */
  wanted(tag: string): wire.Wanted {
    const { name } = this.declaration;
    const register = !this.unregistered && clock() >= this.retryAt ? this.message() : undefined;
    return { name, tag, seen: this.seen, register };
  }

  /** Sends the registration, unless one is on its way, was just refused, or is unwanted. */
  request(now: number): void {
    if (this.unregistered || this.awaitUntil || now < this.retryAt) return;
    this.awaitUntil = now + this.waitLimit;
    this.send();
  }

  /**
   * Handles a call that finds no view. The registration can be long on its way, so the first call
   * begins the wait anew.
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
    // A process with an older policy may have created the circuit again.
    if (this.wasMissing && !view.missing && asksToFollow(this.message())) this.send();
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
    // Only the first registration has `follow`, so `kept` for a later one would mislead.
    const { follow, follow_by_default: byDefault } = this.declaration.registration;
    if (this.noted.has(kind) || (kind === "kept" && (follow ?? (byDefault && this.hasFollowed))))
      return false;
    this.noted.add(kind);
    return true;
  }

  /** Forgets what the old cluster has said, because another one has replaced it. */
  onNewCluster(): void {
    this.seen = 0;
    this.unregistered = this.hasFollowed = false;
  }
}
