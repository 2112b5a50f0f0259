// The badge that shows how a circuit is doing.

import { InDoubt, lastKnown } from "./doubt.js";
import { keyOf } from "./model.js";
import { CONDITIONS } from "./state.js";
import { createContext, html, useContext, useEffect } from "./ui.js";

/** @typedef {import("./types.js").Condition} Condition */
/** @typedef {import("./model.js").Health} Health */
/** @typedef {import("./types.js").CircuitName} CircuitName */

/**
 * This tab's connection to the worker, and the health of the circuits that the tab has asked it for.
 * @type {import("./vendor/preact.mjs").Context<{ live?: import("./live.js").Live, health?: Map<string, Health> }>}
 */
export const KnownHealth = createContext({});

/**
 * @param {{ condition: Condition, isIncomplete?: boolean, isBare?: boolean }} props `isIncomplete`:
 *   the node does not follow the calls. `isBare`: the caller shows the last known condition.
 */
export function Badge({ condition, isIncomplete, isBare }) {
  const doubt = useContext(InDoubt);
  if (doubt || (isIncomplete && condition === "healthy")) {
    return html`<span class="badge unknown">Not known</span>${doubt && !isBare && html` <small>${lastKnown(condition, doubt)}</small>`}`;
  }
  return html`<span class=${`badge ${condition}`}>${CONDITIONS[condition] ?? condition}</span>`;
}

/**
 * The health of some circuits, as the list of circuits has it. One component of a page at a
 * time can use this.
 * @param {CircuitName[]} names
 * @returns {(name: CircuitName) => Health | undefined} `undefined`: not known yet, or not registered.
 */
export function useHealth(names) {
  const { live, health } = useContext(KnownHealth);
  useEffect(() => {
    live?.ask(names);
    return () => live?.ask([]);
  }, [names.map(keyOf).sort().join("\n")]);
  return (name) => health?.get(keyOf(name));
}
