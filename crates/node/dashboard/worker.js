// Follows the circuits for all tabs of a browser.
//
// A browser opens at most six connections to a node, and a stream of events occupies one. So all
// tabs share this worker. It also keeps the tabs responsive: it parses, searches and sorts, and
// sends each tab only what the tab shows.
//
// A worker belongs to one session, whose id is its name. It ends with that session, and so do its
// streams and all that it has read.
//
// tab -> worker: `Request` or "end"      worker -> tab: `Update` or "end"

import { problemOf, readCircuit, request, RequestError, send, sleep } from "./api.js";
import { readEvents } from "./event-stream.js";
import { keyOf, Model } from "./model.js";
import { problemsOf } from "./problems.js";
import { RecentEvents } from "./recent-events.js";
import { readSession, UNNAMED } from "./session.js";
import { REMEMBERED_MS } from "./state.js";
import { TRAFFIC_INTERVAL_MS, hasStall, trafficIn } from "./traffic.js";

/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */
/** @typedef {import("./types.js").CircuitName} CircuitName */
/** @typedef {import("./event-stream.js").ServerEvent} ServerEvent */

/**
 * @typedef {{ kind: "list", query: import("./model.js").Query, first: number, count: number }} ListView
 *   Shows `count` circuits from the position `first` on.
 * @typedef {{ kind: "circuit", name: CircuitName }} CircuitView
 *
 * @typedef Request
 * @property {ListView | CircuitView | null} view What the tab shows.
 * @property {CircuitName[]} names The circuits whose health the tab shows.
 * @property {boolean} visible Whether the tab is in the foreground.
 * @property {boolean} paused Whether the tab shows the circuits as they were when it paused.
 * @property {boolean} [closed] The tab is closed.
 *
 * @typedef Connection
 * @property {"connecting" | "live" | "lost"} status
 * @property {number} [updatedAt] When the node last sent something, by the clock of this machine.
 * @property {string} [problem] Why there is no connection.
 * @property {boolean} [needsToken] The user has to sign in.
 * @property {boolean} hasQuorum Whether the node is in contact with a majority.
 * @property {boolean} [isStale] The last answer of the node was not about the present.
 * @property {number} [knownAt] The last cluster time at which the conditions were known to hold.
 * @property {import("./types.js").Contact} [contact] Absent: the node has not answered.
 * @property {number} clockOffset Cluster time minus the time of this machine, in milliseconds.
 * @property {{ name: string, nodeId: number, others: string[], warnings: string[] }} [cluster] `others` are the addresses
 *   of the other nodes.
 *
 * @typedef Update
 * @property {Connection} connection
 * @property {import("./model.js").Counts} counts Of all circuits, also while the tab is hidden or paused.
 * @property {import("./problems.js").Problem[]} problems
 * @property {Map<string, import("./model.js").Health>} [health] That of `names`, by key.
 * @property {{ first: number, total: number, circuits: Circuit[], counts: import("./model.js").Counts,
 *   scopes: string[], registered: number, traffic: (import("./traffic.js").Traffic | undefined)[],
 *   hasAllTraffic: boolean, hasStall: boolean }} [list] `traffic` has an element for each of
 *   `circuits`. `hasStall`: its figures cover a stall of the cluster.
 * @property {{ key: string, circuit: Circuit | undefined, events: import("./recent-events.js").EventRow[],
 *   isLoading: boolean }} [circuit]
 */

/** The shortest time between two updates of the tabs. */
const UPDATE_INTERVAL_MS = 50;
/** The node sends a sign of life every 5 seconds. */
const SILENCE_MS = 12_000;
/** The number of circuits whose traffic is read with its series, and the most without it. */
const [TRAFFIC_SERIES, TRAFFIC_FIGURES] = [100, 1_000];
/** The circuits whose condition can change without an event. */
const UNHEALTHY = "/v1/circuits?selector.states=closed&conditions=down&conditions=limited&conditions=failing&consistency=local&page_size=1000";
const MAX_RETRY_MS = 5_000;
/** The pause between two questions whether the browser still has the session. */
const SESSION_INTERVAL_MS = 2_000;
/** The pause between two requests for the status of all nodes, and for traffic that only titles show. */
const SLOW_INTERVAL_MS = 10_000;
/** The most incidents that are read at the start. Later ones come with events. */
const MAX_INCIDENTS = 1_000;
/** How often the figures of a circuit that no event contains are read again. */
const REFRESH_INTERVAL_MS = 1_000;
/** With more circuits to read again than this, all of them are. */
const MAX_REFRESHES = 50;
/** The events of a circuit are complete when no more come for this time. */
const HISTORY_PAUSE_MS = 1_000;
/** Events that belong to the history of a circuit. */
const HISTORY = [
  "success",
  "registration",
  "connection_unregistered",
  "connection_removed",
  "configured",
  "failure",
  "circuit_opened",
  "circuit_half_opened",
  "circuit_closed",
  "circuit_reset",
  "probe_expired",
  "expiry_changed",
  "reporter_suspect",
  "mode_changed",
  "shadow_opened",
  "shadow_half_opened",
  "shadow_closed",
  "shadow_reset",
  "shedding_started",
  "shedding_changed",
  "shedding_ended",
  "entry_changed",
  "condition_updated",
  "suspension_started",
  "suspension_ended",
  "wrong_requests_started",
  "wrong_requests_ended",
  "settings_forgotten",
  "settings_changed",
  "unanswered_started",
  "unanswered_ended",
];
const WITHOUT_PLAIN_SUCCESSES = 'event.type != "success" || event.summary.failures > 0';

let model = new Model();
/** @type {string[]} */
let scopes = [];
/** @type {Connection} */
let connection = { status: "connecting", hasQuorum: true, clockOffset: 0 };
/** @type {Set<Tab>} */
const tabs = new Set();
/** Empty until the circuits have arrived once. */
let clusterId = "";
/** The circuits that tabs show, by key. @type {Map<string, Details>} */
const shown = new Map();
/** Whether the model has the traffic of each circuit that has some. */
let hasAllTraffic = false;
/** Whether the figures of that traffic cover a stall of the cluster. */
let trafficHasStall = false;
/** @type {import("./problems.js").Problem[]} */
let problems = [];

/** Cluster time, in milliseconds. */
const clusterTime = () => Date.now() + connection.clockOffset;

/** Whether the model has the present. */
const isCurrent = () => connection.status === "live" && connection.hasQuorum && !connection.isStale;

/** A tab of the browser. */
class Tab {
  /** @type {Request} */
  #request = { view: null, names: [], visible: true, paused: false };
  /** The circuits when the tab paused. @type {{ model: Model, scopes: string[], now: number } | null} */
  #frozen = null;
  /** What the title of the tab was last made of. */
  #title = "";
  /** Whether the tab has been told that its content is still to come. */
  #isWaiting = false;

  /** @param {MessagePort} port */
  constructor(port) {
    this.port = port;
    port.onmessage = ({ data }) => (data === "end" ? endWorker() : this.#receive(data));
  }

  get isVisible() {
    return this.#request.visible;
  }

  get view() {
    return this.#request.view;
  }

  /** @param {Request} request */
  #receive(request) {
    if (request.closed) tabs.delete(this);
    else tabs.add(this);
    if (request.paused !== this.#request.paused) this.#frozen = null;
    this.#request = request;
    follow();
    followConditions();
    followTraffic();
    followProblems();
    updateShown();
    this.update(true);
  }

  /**
   * Sends the tab what it shows.
   * @param {boolean} isRequested Whether the tab asks for it, which a paused one does, too.
   */
  update(isRequested) {
    const { view, names, visible, paused } = this.#request;
    const { counts } = model;
    // There is nothing to keep until the circuits have arrived.
    if (paused && clusterId !== "") this.#frozen ??= { model: model.copy(), scopes, now: clusterTime() };
    const title = `${Object.values({ ...counts, healthy: 0 })} ${problems.length} ${connection.status} ${isCurrent()}`;
    // Of a hidden tab, people see only the title.
    if (!tabs.has(this) || (!visible && title === this.#title)) return;
    this.#title = title;
    /** @type {Update} */
    const update = { connection, counts, problems };
    if (!visible || (paused && !isRequested && !this.#isWaiting)) {
      this.port.postMessage(update);
      return;
    }
    const source = this.#frozen ?? { model, scopes, now: clusterTime() };
    update.health = new Map();
    for (const name of names) {
      const health = source.model.health(name, source.now);
      if (health) update.health.set(keyOf(name), health);
    }
    if (view?.kind === "list") {
      const { circuits, counts } = source.model.select(view.query, source.now);
      const first = Math.max(0, Math.min(view.first, circuits.length - view.count));
      const part = circuits.slice(first, first + view.count);
      update.list = {
        first,
        total: circuits.length,
        circuits: part,
        traffic: part.map(({ name }) => source.model.traffic.get(keyOf(name))),
        hasAllTraffic,
        hasStall: trafficHasStall,
        counts,
        scopes: source.scopes,
        registered: source.model.size,
      };
    } else if (view?.kind === "circuit") {
      const key = keyOf(view.name);
      const details = shown.get(key);
      update.circuit = {
        key,
        circuit: source.model.get(view.name),
        events: details?.events.rows ?? [],
        isLoading: connection.status === "connecting" || (details?.isLoading ?? false),
      };
    }
    this.#isWaiting = clusterId === "" || (update.circuit?.isLoading ?? false);
    this.port.postMessage(update);
  }
}

/** The recent events of a circuit that a tab shows. */
class Details {
  events = new RecentEvents();
  isLoading = true;
  #end = new AbortController();

  /** @param {CircuitName} name */
  constructor(name) {
    this.name = name;
    this.load();
  }

  close() {
    this.#end.abort();
  }

  /** @param {CircuitEvent} event */
  add(event) {
    if (HISTORY.includes(event.type)) this.events.add(event);
  }

  /** Reads the events that the cluster still has. */
  async load() {
    this.#end.abort();
    const end = new AbortController();
    this.#end = end;
    // If this fails, the tab shows the events from now on.
    await inTurn(() => this.#read(end)).catch(() => {});
    if (end !== this.#end) return;
    this.isLoading = false;
    updateTabs();
  }

  /** @param {AbortController} end */
  async #read(end) {
    const query = new URLSearchParams({ from: "oldest", names: JSON.stringify([this.name]), filter: WITHOUT_PLAIN_SUCCESSES });
    for (const type of HISTORY) query.append("events", type);
    const response = await send(`/v1/events?${query}`, { signal: end.signal });
    if (!response.ok || !response.body) throw await problemOf(response);
    let pause = setTimeout(() => end.abort(), HISTORY_PAUSE_MS);
    await readEvents(response.body, (events) => {
      clearTimeout(pause);
      pause = setTimeout(() => end.abort(), HISTORY_PAUSE_MS);
      for (const { type, data } of events) if (type === "message") this.add(data.event);
      updateTabs();
    });
  }
}

/** @type {Promise<unknown>} */
let lastTurn = Promise.resolve();

/**
 * Runs one task after the other, because each needs a connection.
 * @param {() => Promise<void>} task
 */
function inTurn(task) {
  const turn = lastTurn.then(task);
  lastTurn = turn.catch(() => {});
  return turn;
}

/** Reads events for the circuits that tabs show, and no others. */
function updateShown() {
  const views = [...tabs].map((tab) => tab.view).filter((view) => view?.kind === "circuit");
  const names = new Map(views.map(({ name }) => [keyOf(name), name]));
  for (const [key, details] of shown) {
    if (!names.has(key)) {
      details.close();
      shown.delete(key);
    }
  }
  for (const [key, name] of names) {
    if (!shown.has(key)) shown.set(key, new Details(name));
  }
}

let updatedTabsAt = 0;
let isUpdatePlanned = false;

/** Updates all tabs: at once, or soon if that was just done. */
function updateTabs() {
  if (isUpdatePlanned) return;
  isUpdatePlanned = true;
  const update = () => {
    isUpdatePlanned = false;
    updatedTabsAt = performance.now();
    for (const tab of tabs) tab.update(false);
  };
  setTimeout(update, Math.max(0, updatedTabsAt + UPDATE_INTERVAL_MS - performance.now()));
}

/** @param {Partial<Connection>} change */
function setConnection(change) {
  connection = { ...connection, ...change };
  updateTabs();
}

/** Whether the stream is open, or will be. */
let isFollowing = false;
const isWatched = () => [...tabs].some((tab) => tab.isVisible);

/** Follows the circuits as long as there is a tab: also a hidden one counts them in its title. */
async function follow() {
  if (isFollowing || tabs.size === 0) return;
  isFollowing = true;
  let retryMs = 0;
  while (tabs.size > 0) {
    let problem;
    let needsToken = false;
    try {
      await watch(() => {
        retryMs = 0;
      });
    } catch (error) {
      problem = error instanceof RequestError ? error.message : undefined;
      needsToken = error instanceof RequestError && error.reason === "UNAUTHENTICATED";
    }
    if (needsToken && clusterId !== "") endWorker();
    if (needsToken) setConnection({ status: "lost", problem, needsToken });
    // A node also ends streams that can continue at once. The connection is lost if that fails.
    if (retryMs > 0) {
      // Without an answer, what the node has said about the others is outdated, too.
      setConnection({ status: "lost", problem, ...(problem === undefined && { contact: undefined }) });
    }
    await sleep(Math.max(retryMs, 50));
    retryMs = Math.min(Math.max(2 * retryMs, 250), MAX_RETRY_MS);
  }
  isFollowing = false;
}

/** Ends this worker when the browser has another session or none, or when the session expires. */
async function followSession() {
  let endsAt = Infinity;
  for (;;) {
    const found = await readSession().catch(() => undefined);
    const isSame = !found || found.id === self.name || (found.id === UNNAMED && self.name !== "");
    endsAt = found?.endsAt ?? endsAt;
    // Cluster time is known only after the circuits have arrived.
    if (!isSame || (clusterId !== "" && clusterTime() >= endsAt)) endWorker();
    await sleep(SESSION_INTERVAL_MS);
  }
}

function endWorker() {
  for (const { port } of tabs) port.postMessage("end");
  self.close();
}

/** Ends the stream, which then starts again with all circuits. */
let reload = () => {};

/**
 * Reads all circuits, and then their events, until the connection ends.
 * @param {() => void} onSynced Called when all circuits have arrived.
 */
async function watch(onSynced) {
  const end = new AbortController();
  reload = () => end.abort();
  let silence = setTimeout(reload, SILENCE_MS);
  try {
    const response = await send("/v1/watch", { signal: end.signal, cache: "no-store" });
    if (!response.ok || !response.body) throw await problemOf(response);
    /** The circuits, until all have arrived. @type {Model | null} */
    let snapshot = new Model();
    await readEvents(response.body, (events) => {
      clearTimeout(silence);
      silence = setTimeout(reload, SILENCE_MS);
      for (const event of events) {
        if (event.type === "snapshot" && snapshot) {
          for (const circuit of event.data.snapshot.circuits) snapshot.set(circuit);
        } else if (event.type === "synced" && snapshot) {
          snapshot.traffic = model.traffic;
          model = snapshot;
          snapshot = null;
          scopes = model.scopes();
          setConnection({ status: "live", problem: undefined, needsToken: false, ...clock(event.data.synced.time) });
          resume(event.data.synced.cluster_id);
          readIncidents();
          followConditions();
          followTraffic();
          followProblems();
          onSynced();
        } else if (event.type === "progress") {
          const { has_quorum: hasQuorum, time } = event.data.progress;
          setConnection({ hasQuorum, ...clock(time), ...(hasQuorum && !connection.isStale && { knownAt: Date.parse(time) }) });
        } else if (event.type === "message") {
          apply(event.data.event);
        }
      }
      connection = { ...connection, updatedAt: Date.now() };
      updateTabs();
    });
  } finally {
    clearTimeout(silence);
  }
}

/**
 * Reads what the tabs missed while there was no connection.
 * @param {string} id The id of the cluster.
 */
async function resume(id) {
  // At the start, the events can arrive before the circuits.
  if (clusterId !== "") {
    for (const details of shown.values()) {
      if (id !== clusterId) details.events = new RecentEvents();
      details.load();
    }
  }
  clusterId = id;
  await readCluster();
}

async function readCluster() {
  const status = await request("GET", "/v1/cluster").catch(() => undefined);
  if (!status) return;
  const nodeId = status.header.node_id;
  /** @type {import("./types.js").NodeStatus["members"]} */
  const members = status.members;
  const others = members.filter((member) => member.node_id !== nodeId).map((member) => member.client_address);
  setConnection({ cluster: { name: status.cluster_name, nodeId, others, warnings: status.warnings } });
}

/**
 * The difference between the clocks of the cluster and of this machine.
 * @param {string} time Cluster time.
 */
function clock(time) {
  return { clockOffset: Date.parse(time) - Date.now() };
}

/**
 * Notes of which time an answer is.
 * @param {import("./types.js").Header} header
 */
function noteHeader({ stale, known_at: knownAt, cluster_time: now }) {
  const time = knownAt ?? (stale ? undefined : now);
  setConnection({ isStale: Boolean(stale || knownAt), ...(time && { knownAt: Date.parse(time) }) });
}

/** @param {CircuitEvent} event */
function apply(event) {
  const { name } = event;
  if (!name) {
    // The policies of many circuits may have changed.
    if (["configured", "profile_changed"].includes(event.type)) reload();
    return;
  }
  const size = model.size;
  const isIncomplete = model.apply({ ...event, name });
  if (model.size !== size && !scopes.includes(name.scope ?? "")) scopes = model.scopes();
  const details = shown.get(keyOf(name));
  details?.add(event);
  if (isIncomplete || details) refresh(name);
}

/**
 * A function that begins to read something again and again, unless it is doing so. No event
 * announces such things. The reading ends with the last tab.
 * @param {() => Promise<void>} read
 * @param {() => boolean} isPossible The reading also ends when this does not hold.
 * @param {() => boolean} isUrgent Otherwise the pauses are long.
 */
function repeated(read, isPossible, isUrgent) {
  let isRunning = false;
  return async () => {
    if (isRunning) return;
    isRunning = true;
    let readAt = -Infinity;
    while (tabs.size > 0 && isPossible()) {
      if (isUrgent() || performance.now() - readAt >= SLOW_INTERVAL_MS) {
        readAt = performance.now();
        // The stream of events shows whether the node is gone.
        await read().catch(() => {});
      }
      await sleep(TRAFFIC_INTERVAL_MS);
    }
    isRunning = false;
  };
}

const isLive = () => connection.status === "live";
const followConditions = repeated(readConditions, isLive, isWatched);
const followTraffic = repeated(readTraffic, isLive, isWatched);
// A node that has started without a majority has no stream, and only this says why.
const followProblems = repeated(readProblems, () => !connection.needsToken, () => isWatched() && (!isCurrent() || connection.contact !== "current"));

async function readConditions() {
  const asked = model;
  let page = await request("GET", UNHEALTHY);
  const { circuits, header } = page;
  noteHeader(header);
  if (header.stale && !header.known_at) return;
  while (page.next_page_token) {
    // Thousands of failing circuits must not keep the node busy.
    if (page.circuits.length > MAX_REFRESHES) await sleep(TRAFFIC_INTERVAL_MS);
    page = await request("GET", `${UNHEALTHY}&page_token=${encodeURIComponent(page.next_page_token)}`);
    circuits.push(...page.circuits);
  }
  asked.settle(circuits, header.revision);
  updateTabs();
}

async function readProblems() {
  /** @type {import("./types.js").NodeList | undefined} */
  const list = await request("GET", "/v1/nodes").catch(() => undefined);
  if (list) problems = problemsOf(list);
  setConnection({ contact: list?.contact });
  if (list && !connection.cluster) await readCluster();
}

/** Reads the incidents that have ended before the stream began. */
async function readIncidents() {
  // Without them, the list lacks only its hints at earlier incidents.
  const list = await request("GET", `/v1/incidents?since_ms=${REMEMBERED_MS}&limit=${MAX_INCIDENTS}`).catch(() => undefined);
  for (const ended of list?.incidents ?? []) model.remember(ended);
  updateTabs();
}

/** Reads the traffic of the circuits that sort first. A tab reads that of its other rows. */
async function readTraffic() {
  const list = await request("GET", `/v1/traffic?limit=${TRAFFIC_SERIES}&with_series=true`);
  const first = trafficIn(list);
  hasAllTraffic = list.total <= first.length && !list.incomplete;
  trafficHasStall = hasStall(list);
  const hasMoreFailing = !hasAllTraffic && model.counts.failing > first.filter(({ name }) => model.get(name)?.condition === "failing").length;
  const more = hasMoreFailing ? trafficIn(await request("GET", `/v1/traffic?conditions=failing&limit=${TRAFFIC_FIGURES}`)) : [];
  model.traffic = new Map([...more, ...first].map((traffic) => [keyOf(traffic.name), traffic]));
  updateTabs();
}

// The calls in a window become older without an event, and rejected calls have none.
setInterval(() => {
  for (const { name } of shown.values()) {
    const { window, incident } = model.get(name) ?? {};
    if (isWatched() && (window || incident)) refresh(name);
  }
}, REFRESH_INTERVAL_MS);

/** The circuits to read again. @type {Map<string, CircuitName>} */
const outdated = new Map();
let isRefreshing = false;

/**
 * Reads a circuit again soon, because events do not contain everything.
 * @param {CircuitName} name
 */
async function refresh(name) {
  outdated.set(keyOf(name), name);
  if (isRefreshing) return;
  isRefreshing = true;
  while (outdated.size > 0) {
    const names = [...outdated.values()];
    outdated.clear();
    if (names.length > MAX_REFRESHES) reload();
    else await Promise.allSettled(names.map(readAgain));
    await sleep(REFRESH_INTERVAL_MS);
  }
  isRefreshing = false;
}

/** @param {CircuitName} name */
async function readAgain(name) {
  const circuit = await readCircuit(name);
  // An event can have been faster.
  if (circuit && circuit.revision >= (model.get(name)?.revision ?? Infinity)) model.set(circuit);
  updateTabs();
}

void followSession();

// Browsers without shared workers start one worker for each tab.
const scope = /** @type {any} */ (globalThis);
if ("onconnect" in scope) scope.onconnect = (/** @type {MessageEvent} */ { ports }) => new Tab(ports[0]);
else new Tab(scope);
