/** The declarations of a client's circuits. Those of old names last only while they are in use. */

import type { Declaration } from "../admission/registration.js";
import { MAX_NAMES } from "../base/settings.js";
import * as wire from "../base/wire.js";

export class Declarations {
  /** A `Circuit` or a gate keeps these alive, so that all objects of one name share its policy. */
  private readonly all = new Map<string, WeakRef<Declaration>>();
  /** Keeps the newest ones alive, also if the program has no object for them. */
  private readonly recent: Declaration[] = [];
  private readonly collected = new FinalizationRegistry<string>((key) => {
    if (!this.all.get(key)?.deref()) this.all.delete(key);
  });

  /** The declaration of a name. A new one is empty. */
  of(name: wire.Name): Declaration {
    const key = wire.keyOf(name);
    const known = this.all.get(key)?.deref();
    if (known) return known;
    const added: Declaration = { name, registration: { metadata: {} }, observers: new Set() };
    this.all.set(key, new WeakRef(added));
    this.collected.register(added, key);
    if (this.recent.push(added) > MAX_NAMES) this.recent.splice(0, MAX_NAMES / 2);
    return added;
  }
}
