// The badge that shows how a circuit is doing.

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

/** @param {{ condition: Condition }} props */
export function Badge({ condition }) {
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
