// The list of a circuit's events.

import { circuitPage } from "./api.js";
import { ago, clock, counted, number, visible } from "./format.js";
import { eventChangeText } from "./policy.js";
import { repeats } from "./recent-events.js";
import { happened } from "./state.js";
import { suspectText, suspectsOf } from "./suspensions.js";
import { html, unbroken, useMemo, useState } from "./ui.js";

/** @typedef {import("./recent-events.js").EventRow} EventRow */
/** @typedef {import("./recent-events.js").Repeats} Repeats */
/** @typedef {import("./types.js").CircuitName} CircuitName */
/** @typedef {import("./types.js").Client} Client */

/** The number of rows that the list shows at first. */
const FIRST_ROWS = 8;

/**
 * A time that leads to the page of a circuit at that time.
 * @param {{ name: CircuitName, time: string, title?: string }} props
 */
export function TimeLink({ name, time, title }) {
  return html`<a href=${circuitPage(name, time)}><time datetime=${time} title=${title}>${clock(time)}</time></a>`;
}

/**
 * An event in words, with the clients that it concerns and who caused it.
 * @param {{ event: EventRow, clients?: Client[] }} props
 */
export function EventText({ event, clients }) {
  const suspects = suspectsOf(event, clients).map((suspect, i) => html`${i > 0 && ", "}<bdi>${suspectText(suspect)}</bdi>`);
  return html`${suspects.length > 0 && html`${suspects}: `}${unbroken(happened(event))}${event.actor && html` by <bdi>${visible(event.actor)}</bdi>`}`;
}

/**
 * @param {{ name: CircuitName, events: EventRow[], empty: string, clients?: Client[], at?: number,
 *   now: number }} props `events` has the newest first. The first rows are those nearest to `at`.
 *   `empty` is the text without events.
 */
export function Events({ name, events, empty, clients, at, now }) {
  const [showsAll, setShowsAll] = useState(false);
  const rows = useMemo(() => repeats(events), [events]);
  const first = useMemo(() => (at === undefined ? rows.slice(0, FIRST_ROWS) : nearest(events, at)), [rows, at]);
  const hidden = showsAll ? 0 : (at === undefined ? rows : events).length - first.length;
  const shown = showsAll ? rows : first;
  return html`
    <section>
      <h2>${at === undefined ? "Recent events" : "Events"}</h2>
      ${events.length === 0 && html`<p class="note">${empty}</p>`}
      <ol class="events">
        ${shown.map(({ event, all }) => html`<${Row} key=${all.at(-1)?.revision} name=${name} event=${event} all=${all} clients=${clients} now=${now} />`)}
      </ol>
      ${hidden > 0 && html`<p><button onClick=${() => setShowsAll(true)}>Show ${counted(hidden, at === undefined ? "older event" : "more event")}</button></p>`}
    </section>
  `;
}

/**
 * The events nearest to a time. They are not folded, because a folded row shows its newest event.
 * @param {EventRow[]} events
 * @param {number} at
 * @returns {Repeats[]}
 */
function nearest(events, at) {
  const distance = (/** @type {EventRow} */ { time }) => Math.abs(Date.parse(time) - at);
  const chosen = events.toSorted((a, b) => distance(a) - distance(b)).slice(0, FIRST_ROWS);
  return events.filter((event) => chosen.includes(event)).map((event) => ({ event, all: [event] }));
}

/**
 * @param {{ name: CircuitName, event: EventRow, all?: EventRow[], clients?: Client[],
 *   now: number }} props
 * @returns {import("./ui.js").Children}
 */
function Row({ name, event, all = [], clients, now }) {
  const [isOpen, setOpen] = useState(false);
  const oldest = all.at(-1) ?? event;
  return html`
    <li>
      <span><${TimeLink} name=${name} time=${event.time} title=${ago(now - Date.parse(event.time))} /></span>
      <span class=${event.type}><${EventText} event=${event} clients=${clients} /></span>
      <bdi class="reason">${event.reason ?? eventChangeText(event)}</bdi>
      ${all.length > 1 && html`
        <details onToggle=${(/** @type {Event} */ { target }) => setOpen(/** @type {HTMLDetailsElement} */ (target).open)}>
          <summary>${number(all.length)} times since ${clock(oldest.since ?? oldest.time)}</summary>
          ${isOpen && html`<ol class="events">${all.map((each) => html`<${Row} key=${each.revision} name=${name} event=${each} clients=${clients} now=${now} />`)}</ol>`}
        </details>
      `}
    </li>
  `;
}
