// A table that becomes a list of cards on a phone.

import { html } from "./ui.js";

/**
 * A column: its name, and the content of its cell for a row. A cell is a figure, which never wraps,
 * unless the column is marked as `text`.
 * @template T
 * @typedef {[string, (row: T) => unknown, "text"?]} Column
 */

/**
 * @template T
 * @param {string} label The name of the table, for screen readers.
 * @param {Column<T>[]} columns The first one names the row.
 * @param {T[]} rows
 * @param {(row: T) => string | number} keyOf With it, the focus stays in its row when the order changes.
 */
export function table(label, columns, rows, keyOf) {
  const [[, title], ...others] = columns;
  return html`
    <table class="cards" aria-label=${label}>
      <thead><tr>${columns.map(([name]) => html`<th scope="col">${name}</th>`)}</tr></thead>
      <tbody>
        ${rows.map((row) => html`
          <tr key=${keyOf(row)} data-key=${keyOf(row)}><th scope="row">${title(row)}</th>${others.map(([name, cell, kind]) => html`<td class=${kind ?? "figure"} data-label=${name}>${cell(row)}</td>`)}</tr>
        `)}
      </tbody>
    </table>
  `;
}
