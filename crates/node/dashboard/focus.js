// Keeps the focus of the keyboard near its place when the page changes by itself.
//
// A browser drops the focus if its element is moved or removed. The next Tab then begins at the top.

/** The parts of a page that take the focus if its element is gone. */
const PARTS = ".actions, section, main";

/** @param {HTMLElement} root */
export function keepFocus(root) {
  /** @type {{ element: HTMLElement, parts: HTMLElement[], twin?: string } | undefined} */
  let last;
  /** The link that last had the focus, by the URL of its page. @type {Map<string, string | null>} */
  const links = new Map();
  /** After Back or Forward: that link, until the page shows it or the user acts. @type {string | null | undefined} */
  let awaited;
  addEventListener("popstate", ({ isTrusted }) => (awaited = isTrusted ? links.get(location.href) : undefined));
  for (const type of ["keydown", "pointerdown"]) document.addEventListener(type, () => (awaited = undefined));
  const isInDialog = (/** @type {Event} */ { target }) => target instanceof Element && target.closest("dialog") !== null;
  root.addEventListener("focusin", (event) => {
    const element = event.target;
    if (element instanceof HTMLAnchorElement && element.closest("main")) links.set(location.href, element.getAttribute("href"));
    if (element instanceof HTMLElement && !isInDialog(event)) last = { element, parts: partsAround(element), twin: twinOf(element) };
  });
  // A click beside all controls gives the focus up.
  document.addEventListener("pointerdown", (event) => {
    if (!isInDialog(event)) last = undefined;
  });
  new MutationObserver(() => {
    const link = awaited && root.querySelector(`main a[href="${CSS.escape(awaited)}"]`);
    if (link instanceof HTMLElement) {
      awaited = undefined;
      link.focus();
    }
    if (!last || document.activeElement !== document.body || root.querySelector("dialog[open]")) return;
    const { element, parts, twin } = last;
    const candidates = [element, twin && root.querySelector(twin), ...parts, root.querySelector("main")];
    const target = candidates.find((each) => each instanceof HTMLElement && each.isConnected && !each.matches(":disabled"));
    if (!(target instanceof HTMLElement)) return;
    if (target.matches(PARTS)) target.tabIndex = -1;
    target.focus({ preventScroll: true });
  }).observe(root, { childList: true, subtree: true });
}

/**
 * The nearest first.
 * @param {HTMLElement} element
 * @returns {HTMLElement[]}
 */
function partsAround(element) {
  const part = element.parentElement?.closest(PARTS);
  return part instanceof HTMLElement ? [part, ...partsAround(part)] : [];
}

/**
 * A selector for the same link in the same row. An incident that ends moves to another table.
 * @param {HTMLElement} element
 */
function twinOf(element) {
  const [key, href] = [element.closest("[data-key]")?.getAttribute("data-key"), element.getAttribute("href")];
  return key && href ? `[data-key="${CSS.escape(key)}"] [href="${CSS.escape(href)}"]` : undefined;
}
