/** The declarations of a client's circuits. Those of old names last only while they are in use. */

import type { Declaration } from "../admission/registration.js";
import { MAX_NAMES } from "../base/settings.js";
import * as wire from "../base/wire.js";

export class Declarations {
  private readonly recent = new Map<string, Declaration>();
  /** A `Circuit` or a gate keeps these alive, so that all objects of one name share its policy. */
  private readonly older = new Map<string, WeakRef<Declaration>>();
  private readonly collected = new FinalizationRegistry<string>((key) => {
    if (!this.older.get(key)?.deref()) this.older.delete(key);
  });

  /** The declaration of a name. A new one is empty. */
  of(name: wire.Name): Declaration {
    const key = wire.keyOf(name);
    const known = this.recent.get(key) ?? this.older.get(key)?.deref();
    if (known) return known;
    if (this.recent.size >= MAX_NAMES) this.weakenOlderHalf();
    const added: Declaration = { name, registration: { metadata: {} }, observers: new Set() };
    this.recent.set(key, added);
    return added;
  }

  private weakenOlderHalf(): void {
    for (const [key, declaration] of this.recent) {
      if (this.recent.size <= MAX_NAMES / 2) return;
      this.recent.delete(key);
      this.older.set(key, new WeakRef(declaration));
      this.collected.register(declaration, key);
    }
  }
}
