// Reads from the node again and again what no event announces.

import { request } from "./api.js";
import { createContext, useContext, useEffect, useRef, useState } from "./ui.js";

/** The longest pause after a reading that has failed or has found nothing. */
const RETRY_MS = 5_000;

/** Whether the user has paused the updates of this tab. */
export const Paused = createContext(false);

/**
 * The newest result of a reading. It is not repeated while the tab is hidden or paused. An error
 * keeps the last result.
 * @template T
 * @param {string} subject Names what is read. Another one drops the result. Empty: there is nothing to read.
 * @param {(last: T | undefined) => Promise<T | undefined>} read
 * @param {number} intervalMs The pause between a result and the next reading.
 * @param {unknown} [version] If it changes, the reading is repeated at once, also in a paused tab.
 * @returns {{ data?: T, problem?: string }}
 */
export function useRead(subject, read, intervalMs, version) {
  const isPaused = useContext(Paused);
  const [result, setResult] = useState(/** @type {{ subject?: string, version?: unknown, data?: T, problem?: string }} */ ({}));
  const current = result.subject === subject ? result : {};
  const newest = useRef({ read, intervalMs, data: current.data });
  newest.current = { read, intervalMs, data: current.data };
  useEffect(() => {
    if (subject === "" && result.subject) setResult({});
    if (subject === "" || (isPaused && result.subject === subject && result.version === version)) return undefined;
    let isCurrent = true;
    let isDue = true;
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let timer;
    const readIfDue = async () => {
      if (!isDue || document.hidden) return;
      isDue = false;
      const { read, data: last } = newest.current;
      const answer = await read(last).then((data) => ({ data }), (error) => ({ data: last, problem: messageOf(error) }));
      if (!isCurrent) return;
      setResult({ subject, version, ...answer });
      if (isPaused) return;
      timer = setTimeout(() => {
        isDue = true;
        void readIfDue();
      }, answer.data === undefined || "problem" in answer ? Math.min(RETRY_MS, newest.current.intervalMs) : newest.current.intervalMs);
    };
    void readIfDue();
    document.addEventListener("visibilitychange", readIfDue);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", readIfDue);
    };
  }, [subject, isPaused, version]);
  return current;
}

/**
 * The newest answer of the node to a GET request. See `useRead`.
 * @template T
 * @param {(() => string) | null} path `null`: there is nothing to read. An error becomes `problem`.
 * @param {number} intervalMs
 * @param {unknown} [version]
 * @returns {{ data?: T, problem?: string }}
 */
export function usePolled(path, intervalMs, version) {
  let url = "";
  let invalid;
  try {
    url = path?.() ?? "";
  } catch (error) {
    invalid = messageOf(error);
  }
  const result = useRead(url, () => request("GET", url), intervalMs, version);
  return invalid ? { problem: invalid } : result;
}

/** @param {unknown} error */
function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}
