// The results of changes, at the top of the page.

import { html, useEffect, useState } from "./ui.js";

/** @typedef {import("./dialog.js").Done & { id: number }} Notice `id` is that of its dialog. */

const NOTICE_MS = 6_000;

/**
 * A notice replaces that of the same dialog. One without a `kind` also goes by itself.
 * @param {boolean} isCovered Whether a dialog hides the notices, so that nobody can read them.
 * @returns {[import("./ui.js").Children, (notice: Notice) => void]} The banners, and what adds one.
 */
export function useNotices(isCovered) {
  const [notices, setNotices] = useState(/** @type {Notice[]} */ ([]));
  useEffect(() => {
    if (isCovered || notices.every(({ kind }) => kind)) return undefined;
    const timer = setTimeout(() => setNotices((all) => all.filter(({ kind }) => kind)), NOTICE_MS);
    return () => clearTimeout(timer);
  }, [notices, isCovered]);
  const without = (/** @type {Notice[]} */ all, /** @type {number} */ id) => all.filter((each) => each.id !== id);
  const banners = notices.map(({ id, text, kind }) => html`
    <p key=${id} class=${`banner notice ${kind ?? ""}`}>
      ${text} ${kind === "warning" && html`<button class="link" onClick=${() => setNotices((all) => without(all, id))}>Dismiss</button>`}
    </p>
  `);
  return [banners, (notice) => setNotices((all) => [notice, ...without(all, notice.id)])];
}
