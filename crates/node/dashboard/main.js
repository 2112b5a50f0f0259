// The dashboard: header, navigation, and the page that the URL names.

import { KnownHealth } from "./badge.js";
import { CircuitPage } from "./circuit-page.js";
import { CircuitsPage } from "./circuits-page.js";
import { ClientsPage, ServicePage } from "./clients-page.js";
import { ClusterPage } from "./cluster-page.js";
import { forgetOtherActor, OutOfReach } from "./dialog.js";
import { ActionDialog } from "./dialogs.js";
import { InDoubt, contactText } from "./doubt.js";
import { serviceText } from "./fleet.js";
import { keepFocus } from "./focus.js";
import { clock, counted, number } from "./format.js";
import { IncidentsPage } from "./incidents-page.js";
import { Live } from "./live.js";
import { keyOf } from "./model.js";
import { useNotices } from "./notices.js";
import { Paused } from "./poll.js";
import { Actions, outOfReach } from "./rights.js";
import { onSignOut, settledSession, signOut } from "./session.js";
import { SignedIn, SignIn, useIdentity, Waiting } from "./sign-in.js";
import { WORST_FIRST } from "./state.js";
import { html, render, useEffect, useMemo, useState } from "./ui.js";
import { navigate, nodePath, ROOT } from "./urls.js";

/** @typedef {import("./dialogs.js").Action} Action */
/** @typedef {import("./dialogs.js").Done} Done */
/** @typedef {import("./worker.js").Connection} Connection */
/** @typedef {import("./worker.js").Update} Update */

const PAGES = ["/", "/circuit", "/incidents", "/clients", "/service", "/cluster"];
/** The node sends something every 5 seconds. */
const SILENCE_MS = 8_000;
/** The number of problems that the banner names. */
const NAMED_PROBLEMS = 3;

const page = /** @type {HTMLElement} */ (document.getElementById("app"));
const session = await settledSession();
forgetOtherActor(session.id);
let isSignedIn = session.id !== "";
let hasEnded = false;
/** The number of dialogs that this page has opened. */
let dialogs = 0;

/** @type {(update: Update) => void} */
let receive = () => {};
const live = new Live(session.id, {
  receive: (update) => receive(update),
  receiveAtOnce(update) {
    if (update.connection.needsToken) isSignedIn = false;
    setTitle({ alarm: alarmText(update) });
  },
  onEnd: endSession,
});

/** Ends the access of this tab, and of all that share its worker. */
function endSession() {
  if (hasEnded) return;
  hasEnded = true;
  live.end();
  // The URL can name a circuit that the next user may not see.
  if (isSignedIn) history.replaceState(null, "", ROOT);
  clear(isSignedIn ? "Signed out" : "Loading...");
  void reloadWhenAnswered();
}

/**
 * Removes all that the page shows.
 * @param {string} heading
 */
function clear(heading) {
  live.close();
  render(html`<${Waiting} heading=${heading} />`, page);
  setTitle({ alarm: "", page: "" });
}

async function reloadWhenAnswered() {
  forgetOtherActor((await settledSession()).id);
  location.reload();
}

function signOutHere() {
  signOut(session);
  endSession();
}

/** The parts of the title of the tab. */
const title = { alarm: "", page: "" };

/** @param {Partial<typeof title>} change */
function setTitle(change) {
  const { alarm, page } = Object.assign(title, change);
  const text = `${alarm && `(${alarm}) `}${page && `${page} - `}Brama`;
  if (document.title !== text) document.title = text;
}

/**
 * What people should see also while the tab is in the background: `2 down, 1 failing`.
 * @param {Update} update
 */
function alarmText({ connection, counts, problems }) {
  if (connection.status === "lost") return connection.needsToken ? "signed out" : "no connection";
  if (isBehind(connection)) return "not known";
  const unhealthy = WORST_FIRST.filter((condition) => condition !== "healthy" && counts[condition] > 0);
  const parts = unhealthy.map((condition) => `${number(counts[condition])} ${condition}`);
  if (problems.length > 0) parts.push(counted(problems.length, "warning"));
  return parts.join(", ");
}

function App() {
  const [update, setUpdate] = useState(/** @type {Update | null} */ (null));
  const [, setUrl] = useState(location.href);
  const url = location.href;
  /** When the user paused, and what the page knew then. */
  const [paused, setPaused] = useState(/** @type {{ at: number, knownAt?: number, isInDoubt: boolean } | null} */ (null));
  const [dialog, setDialog] = useState(/** @type {{ id: number, action: Action } | null} */ (null));
  const [notices, notify] = useNotices(dialog !== null);
  const [changes, setChanges] = useState(0);
  const time = useTime();
  const resume = () => {
    live.pause(false);
    setPaused(null);
  };
  useEffect(() => {
    receive = (next) => setUpdate((previous) => ({ ...previous, ...next }));
    const show = () => {
      // A pause keeps the page that somebody reads. Another page has nothing to keep.
      resume();
      setUrl(location.href);
    };
    addEventListener("popstate", show);
    document.addEventListener("click", followLink);
    document.addEventListener("keydown", focusSearch);
  }, []);
  const { searchParams } = new URL(url);
  const pathname = nodePath(new URL(url).pathname);
  const service = searchParams.get("name") ?? "";
  useEffect(() => {
    const titles = { "/circuit": searchParams.get("identifier"), "/service": serviceText(service), "/incidents": "Incidents", "/clients": "Clients", "/cluster": "Cluster" };
    setTitle({ page: /** @type {Record<string, string | null>} */ (titles)[pathname] ?? "" });
  }, [url]);
  const identity = useIdentity();
  const connection = update?.connection;
  const clockOffset = connection?.clockOffset ?? 0;
  const outage = connection && outageOf(connection, time);
  const isLost = outage === "lost";
  // A stalled cluster still tries each change, and a mode is what its operator may need most.
  const cutOff = outage === "stalled" ? undefined : outage;
  const doubt = outage || paused?.isInDoubt ? { knownAt: (paused ?? connection)?.knownAt, now: time + clockOffset } : undefined;
  const isOutdated = doubt !== undefined || paused !== null;
  const begin = (/** @type {Action} */ action) => setDialog({ id: ++dialogs, action });
  const actions = useMemo(() => ({ token: identity?.token, cutOff, isOutdated, begin }), [identity, cutOff, isOutdated]);

  const pause = () => {
    live.pause(true);
    setPaused({ at: Date.now(), knownAt: connection?.knownAt, isInDoubt: outage !== undefined });
  };
  const finish = (/** @type {number} */ id, /** @type {Done | undefined} */ done) => {
    // An answer can arrive while the next dialog is open.
    setDialog((open) => (open?.id === id ? null : open));
    if (!done) return;
    notify({ id, ...done });
    // Otherwise the page would contradict the notice.
    resume();
    setChanges((count) => count + 1);
    if (done.page) navigate(done.page);
  };
  const now = (paused?.at ?? time) + clockOffset;
  const common = { live, update, now };
  const isDev = update?.connection.cluster?.name === "dev" && identity !== null && !identity.token;
  const scope = searchParams.get("scope");
  const name = { identifier: searchParams.get("identifier") ?? "", ...(scope !== null && { scope }) };
  if (update?.connection.needsToken) return html`<${SignIn} />`;
  return html`
    <header>
      <a class="brand" href=${ROOT}>Brama</a>
      <span class="cluster">${update?.connection.cluster?.name}</span>
      <nav>
        <a href=${ROOT} aria-current=${pathname === "/" && "page"}>Circuits</a>
        <a href="${ROOT}incidents" aria-current=${pathname === "/incidents" && "page"}>Incidents</a>
        <a href="${ROOT}clients" aria-current=${pathname === "/clients" && "page"}>Clients</a>
        <a href="${ROOT}cluster" aria-current=${pathname === "/cluster" && "page"}>Cluster</a>
      </nav>
      <${SignedIn} token=${identity?.token} signOut=${session.id === "" ? undefined : signOutHere} />
      <button class="pause" aria-pressed=${paused !== null} aria-label="Pause updates" onClick=${paused ? resume : pause}>Pause<span class="wide"> updates</span></button>
    </header>
    <div role="status">
      ${paused && html`<p class="banner">Paused at ${clock(paused.at)}.</p>`}
      ${outage && html`<${Problem} connection=${connection} outage=${outage} doubt=${doubt} />`}
      ${update?.connection.cluster?.warnings.map((text) => html`<p class="banner">Warning: ${text}.</p>`)}
      ${notices}
    </div>
    ${update && !isLost && pathname !== "/cluster" && html`<${Warnings} problems=${update.problems} />`}
    <${InDoubt.Provider} value=${doubt}><${KnownHealth.Provider} value=${{ live, health: update?.health }}>
      <div class=${doubt && pathname !== "/cluster" ? "outdated" : ""}>
        <${Actions.Provider} value=${actions}>
          <${Paused.Provider} value=${paused !== null}>
            ${pathname === "/circuit" && html`<${CircuitPage} key=${keyOf(name)} identity=${identity} name=${name} at=${searchParams.get("at")} isDev=${isDev} ...${common} />`}
            ${pathname === "/incidents" && html`<${IncidentsPage} live=${live} now=${now} />`}
            ${pathname === "/clients" && html`<${ClientsPage} live=${live} />`}
            ${pathname === "/service" && html`<${ServicePage} key=${service} live=${live} service=${service} />`}
            ${pathname === "/cluster" && html`<${ClusterPage} version=${changes} live=${live} />`}
            ${pathname === "/" && html`<${CircuitsPage} ...${common} />`}
          <//>
        <//>
      </div>
      ${dialog && html`
        <${OutOfReach.Provider} key=${dialog.id} value=${outOfReach(cutOff, dialog.action.kind)}>
          <${ActionDialog} action=${dialog.action} now=${() => Date.now() + clockOffset} close=${(/** @type {Done | undefined} */ done) => finish(dialog.id, done)} />
        <//>
      `}
    <//><//>
  `;
}

/** Whether the node has said that it does not know the present. @param {Connection} connection */
function isBehind({ hasQuorum, isStale }) {
  return !hasQuorum || Boolean(isStale);
}

/**
 * Why the page does not know the present. `undefined`: it does.
 * @param {Connection} connection
 * @param {number} time
 * @returns {"lost" | "minority" | "stalled" | undefined}
 */
function outageOf(connection, time) {
  const { status, updatedAt, contact = "current" } = connection;
  const isSilent = updatedAt !== undefined && time - updatedAt > SILENCE_MS;
  // A node that answers can have no stream, because it has started without a majority.
  if (contact === "current" ? status === "lost" || isSilent : status === "live" && isSilent) return "lost";
  if (status === "live" ? !isBehind(connection) : contact === "current") return undefined;
  return contact === "stalled" ? "stalled" : "minority";
}

/** @param {{ connection: Connection, outage: ReturnType<typeof outageOf>, doubt: import("./doubt.js").Doubt }} props */
function Problem({ connection, outage, doubt }) {
  const { updatedAt, problem, contact, cluster } = connection;
  const links = (cluster?.others ?? []).map((address) => html`<a href=${`${location.protocol}//${address}${nodePath(location.pathname)}${location.search}`}>${address}</a> `);
  const others = links.length > 0 && outage !== "stalled" && html`${" Other nodes: "}${links}`;
  if (outage === "lost") return html`<p class="banner problem">Connection lost. ${updatedAt && `Last update at ${clock(updatedAt)}.`} ${problem}${others}</p>`;
  // It has no age, because a screen reader would read the banner again each second.
  const since = doubt.knownAt === undefined ? "" : ` since ${clock(doubt.knownAt)}`;
  return html`<p class="banner problem">${contactText(contact)} The conditions are not known${since}.${others}</p>`;
}

/** @param {{ problems: Update["problems"] }} props The page of the cluster has the details. */
function Warnings({ problems }) {
  if (problems.length === 0) return null;
  const named = problems.slice(0, NAMED_PROBLEMS).map(({ summary }) => html`<bdi>${summary}</bdi>. `);
  const more = problems.length - named.length;
  return html`<p class="banner warning">${named}<a href="${ROOT}cluster">${more > 0 ? `${number(more)} more` : "Details"}</a></p>`;
}

/** The time of this machine, every second. */
function useTime() {
  const [time, setTime] = useState(Date.now());
  useEffect(() => {
    const timer = setInterval(() => setTime(Date.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  return time;
}

/** @param {MouseEvent} event */
function followLink(event) {
  const link = event.target instanceof Element && event.target.closest("a");
  const isPlain = event.button === 0 && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey;
  if (!link || !isPlain || link.origin !== location.origin || !PAGES.includes(nodePath(link.pathname))) return;
  event.preventDefault();
  navigate(link.href);
}

/**
 * `/` begins a search.
 * @param {KeyboardEvent} event
 */
function focusSearch(event) {
  const isTyping = event.target instanceof HTMLInputElement || document.querySelector("dialog");
  const search = document.getElementById("search");
  if (event.key !== "/" || isTyping || !search) return;
  event.preventDefault();
  search.focus();
}

onSignOut(session, endSession);
// The browser can keep a page for its back button, and the session can end meanwhile.
if (session.id !== "") {
  addEventListener("pagehide", ({ persisted }) => persisted && clear("Loading..."));
  addEventListener("pageshow", ({ persisted }) => persisted && reloadWhenAnswered());
}
page.replaceChildren();
keepFocus(page);
render(html`<${App} />`, page);
