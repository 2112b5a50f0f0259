// Reads from the node again and again what no event announces.

import { request } from "./api.js";
import { createContext, useContext, useEffect, useRef, useState } from "./ui.js";

/** Whether the user has paused the updates of this tab. */
export const Paused = createContext(false);

/**
 * The newest answer of the node to a GET request. The request is not repeated while the tab is
 * hidden or paused. An error keeps the last answer.
 * @template T
 * @param {(() => string) | null} path `null`: there is nothing to read. An error becomes `problem`.
 * @param {number} intervalMs The pause between an answer and the next request.
 * @param {unknown} [version] If it changes, the request is repeated at once.
 * @param {string} [subject] Names what is read, if `path` gives another URL for each request.
 * @returns {{ data?: T, problem?: string }}
 */
export function usePolled(path, intervalMs, version, subject) {
  const isPaused = useContext(Paused);
  const [result, setResult] = useState(/** @type {{ url?: string, data?: T, problem?: string }} */ ({}));
  let url = "";
  let invalid;
  try {
    url = path?.() ?? "";
    if (url !== "") url = subject ?? url;
  } catch (error) {
    invalid = messageOf(error);
  }
  const newest = useRef({ path, intervalMs });
  newest.current = { path, intervalMs };
  useEffect(() => {
    if (url === "" || (isPaused && result.url === url)) return undefined;
    let isCurrent = true;
    let isDue = true;
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let timer;
    const readIfDue = async () => {
      if (!isDue || document.hidden) return;
      isDue = false;
      const answer = await request("GET", (subject && newest.current.path?.()) || url).then((data) => ({ data }), (error) => ({ problem: messageOf(error) }));
      if (!isCurrent) return;
      setResult((last) => ({ url, data: last.url === url ? last.data : undefined, ...answer }));
      if (isPaused) return;
      timer = setTimeout(() => {
        isDue = true;
        void readIfDue();
      }, newest.current.intervalMs);
    };
    void readIfDue();
    document.addEventListener("visibilitychange", readIfDue);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", readIfDue);
    };
  }, [url, isPaused, version]);
  return result.url === url ? result : { problem: invalid };
}

/** @param {unknown} error */
function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}
