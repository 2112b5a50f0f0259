// The choices of a page, as parameters of its URL. So a link shows a colleague the same view.

import { useLayoutEffect, useState } from "./ui.js";

/** The browser has no event for a URL that is replaced. */
const REPLACED = "urlreplaced";

/** The query of the URL, such as `?search=pay`. */
export function useSearch() {
  const [, setSearch] = useState(location.search);
  useLayoutEffect(() => {
    const update = () => setSearch(location.search);
    for (const type of ["popstate", REPLACED]) addEventListener(type, update);
    return () => {
      for (const type of ["popstate", REPLACED]) removeEventListener(type, update);
    };
  }, []);
  return location.search;
}

/**
 * Changes the view of this page. The back button leads to the page before it.
 * @param {string | URL} url
 */
export function replaceUrl(url) {
  history.replaceState(null, "", url);
  dispatchEvent(new Event(REPLACED));
}

/**
 * A parameter, and the function that sets it. Empty: the URL does not have it.
 * @param {string} name
 * @param {(value: string) => boolean} isValid Another value counts as none.
 * @returns {[string, (value: string) => void]}
 */
export function useParameter(name, isValid) {
  const value = new URLSearchParams(useSearch()).get(name) ?? "";
  const set = (/** @type {string} */ next) => {
    const url = new URL(location.href);
    if (next === "") url.searchParams.delete(name);
    else url.searchParams.set(name, next);
    replaceUrl(url);
  };
  return [isValid(value) ? value : "", set];
}

/**
 * A parameter that is `yes` or absent.
 * @param {string} name
 * @returns {[boolean, (isOn: boolean) => void]}
 */
export function useSwitch(name) {
  const [value, set] = useParameter(name, (each) => each === "yes");
  return [value !== "", (isOn) => set(isOn ? "yes" : "")];
}

/**
 * The chosen length of time, in milliseconds.
 * @param {[string, string][]} ranges Those to choose from, with their names.
 */
export function useRange(ranges) {
  return useParameter("range", (value) => ranges.some(([ms]) => ms === value));
}
