// Where the dashboard is. A proxy can serve it under a sub-path, which the node does not know.

/** The folder of the pages, such as `/` or `/brama/`. This file is in `ui/HASH/` below it. */
export const ROOT = /^(.*\/)ui\/[^/]+\/[^/]+$/.exec(new URL(import.meta.url).pathname)?.[1] ?? "/";

/**
 * A path of the node, as the browser needs it.
 * @param {string} path Begins with a slash.
 */
export function browserPath(path) {
  return ROOT + path.slice(1);
}

/**
 * A path of the browser, as the node knows it. Empty if it does not lead to the node.
 * @param {string} path
 */
export function nodePath(path) {
  return path.startsWith(ROOT) ? path.slice(ROOT.length - 1) : "";
}

/**
 * Shows another page of the dashboard without loading it, so that the connection stays.
 * @param {string} path
 */
export function navigate(path) {
  history.pushState(null, "", path);
  dispatchEvent(new PopStateEvent("popstate"));
  if (!location.hash) scrollTo(0, 0);
}
