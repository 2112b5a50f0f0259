// The session of this browser: the cookie that a node gives for a token. Scripts cannot read it.
//
// Only a node can remove that cookie, and signing out must also work while none answers. So the
// page sets a second cookie, the mark, with which every node ignores the session.

import { problemOf, request, send, sleep } from "./api.js";
import { ROOT } from "./urls.js";

/**
 * @typedef Session
 * @property {string} id Differs for each sign-in. Empty: nobody is signed in.
 * @property {number} [endsAt] Cluster time, in milliseconds.
 */

const PATH = `/ui/session?${new URLSearchParams({ path: ROOT })}`;
/** The id of a session whose node states none, because it has no cluster yet. */
export const UNNAMED = "unnamed";
/** Longer than any session. */
const MARK_SECONDS = 24 * 3600;
const RETRY_MS = 1_000;

/**
 * Asks the node which session the browser has.
 * @returns {Promise<Session & { cookie: string }>} `cookie`: the id, also if it is marked.
 */
export async function readSession() {
  const { signed_in: isSignedIn, id, ends_at_ms: endsAt } = await request("GET", PATH);
  const cookie = id ?? (isSignedIn ? UNNAMED : "");
  return isSignedIn ? { id: cookie, endsAt, cookie } : { id: "", cookie };
}

/**
 * Waits until the node answers, and lets it remove a marked cookie.
 * @returns {Promise<Session>}
 */
export async function settledSession() {
  for (;;) {
    try {
      const found = await readSession();
      if (!document.cookie.includes(`${markOf(found.cookie)}=`)) return found;
      await send(PATH, { method: "DELETE" });
      const left = await readSession();
      if (left.cookie !== found.cookie) setMark(found.cookie, 0);
      return left;
    } catch {
      await sleep(RETRY_MS);
    }
  }
}

/**
 * Exchanges a token for a session.
 * @param {string} token
 * @returns {Promise<string | undefined>} Why that has failed.
 */
export async function signIn(token) {
  const options = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify({ token }) };
  const response = await send(PATH, options).catch(() => undefined);
  if (!response) return "This node does not answer.";
  return response.ok ? undefined : (await problemOf(response)).message;
}

/** @param {Session} session */
export function signOut({ id }) {
  setMark(id, MARK_SECONDS);
}

/**
 * Notices a sign-out in any tab. Tabs of nodes on other ports share the cookies, and nothing else.
 * @param {Session} session
 * @param {() => void} listener
 */
export function onSignOut({ id }, listener) {
  // A page without TLS has no `cookieStore`. Its worker learns of the end from the node.
  globalThis.cookieStore?.addEventListener("change", ({ changed }) => {
    if (changed.some(({ name }) => name === markOf(id))) listener();
  });
}

/** @param {string} id */
function markOf(id) {
  return `brama_signed_out_${id}`;
}

/** @param {string} id @param {number} seconds */
function setMark(id, seconds) {
  document.cookie = `${markOf(id)}=1; Max-Age=${seconds}; Path=${ROOT}; SameSite=Strict`;
}
