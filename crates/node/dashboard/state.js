// Describes the condition and the state of a circuit, and its events, in words.

import { NEVER_OPENS } from "./class-rules.js";
import { divisionMeaning, whoYields } from "./division.js";
import { clock, counted, number, percent, rate, roughly, visible } from "./format.js";

/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */
/** @typedef {import("./types.js").CircuitHistory} CircuitHistory */
/** @typedef {import("./types.js").Condition} Condition */
/** @typedef {import("./types.js").DecidingRule} DecidingRule */
/** @typedef {import("./types.js").Mode} Mode */
/** @typedef {import("./types.js").ModeStatus} ModeStatus */
/** @typedef {import("./types.js").RunningLimit} RunningLimit */
/** @typedef {import("./types.js").Shedding} Shedding */
/** @typedef {import("./types.js").State} State */

/** The worst first. @type {Record<Condition, string>} */
export const CONDITIONS = { down: "Down", limited: "Limited", failing: "Failing", forced: "Forced", healthy: "Healthy" };

export const WORST_FIRST = /** @type {Condition[]} */ (Object.keys(CONDITIONS));

/** How long the list and the page of a circuit point to an incident that has ended. */
export const REMEMBERED_MS = 3_600_000;

/** @type {Record<State, string>} */
export const STATES = { open: "Open", half_open: "Half-open", closed: "Closed" };

/** @type {Record<Mode, string>} */
export const MODES = {
  normal: "Normal",
  forced_open: "Forced open",
  forced_closed: "Forced closed",
  metrics_only: "Metrics only",
};

/**
 * Whether suspensions reject most calls of a closed circuit, or of one of its services.
 * @param {Circuit} circuit
 */
export function isSuspended({ condition, incident }) {
  return condition === "failing" && incident?.rule === "suspension";
}

/**
 * Whose suspension is an incident: `Most replicas`.
 * @param {import("./types.js").Incident} [incident]
 */
function suspendedReplicas(incident) {
  const { service, suspended_clients: suspended = 1, calling_clients: calling = 1 } = incident ?? {};
  if (service) return `Replicas of ${visible(service)}`;
  return 2 * suspended > calling ? "Most replicas" : "The busiest replicas";
}

/**
 * What decides about the calls, in a few words. Empty: all calls pass as usual.
 * @param {Circuit} circuit
 * @param {number} now Cluster time, in milliseconds.
 */
export function detail(circuit, now) {
  const { condition, state, expires_at, mode } = circuit;
  if (mode) return MODES[mode.mode].toLowerCase() + (mode.ends_at ? ` for ${roughly(Date.parse(mode.ends_at) - now)}` : "");
  if (state === "half_open") return "half-open, probes pass";
  if (state === "open") return expires_at ? nextProbe(expires_at, now) : "open until closed by hand";
  if (circuit.failing_services) return `${visible(circuit.failing_services.names.join(", "))} is suspended`;
  if (isSuspended(circuit)) return circuit.incident?.service ? `${visible(circuit.incident.service)} is suspended` : "most are suspended";
  if (circuit.incident?.rule === "wrong_requests") return "only client errors";
  if (circuit.unanswered) return "no answers";
  return condition === "down" || condition === "limited" ? admits(circuit) : "";
}

/**
 * `next probe in 10 s`. The circuit closes only if that probe succeeds.
 * @param {string} expiresAt
 * @param {number} now Cluster time, in milliseconds.
 */
function nextProbe(expiresAt, now) {
  const ms = Date.parse(expiresAt) - now;
  return ms > 0 ? `next probe in ${roughly(ms)}` : "next probe is due";
}

/**
 * The limit of an overload. A stop has one too, but that only paces its probes.
 * @param {Circuit} circuit
 */
function overloadLimit({ condition, shedding, limit }) {
  return condition === "limited" && shedding?.cause === "overload" ? limit : undefined;
}

/**
 * The cause of a shedding in a sentence: `an outage`.
 * @param {import("./types.js").Shedding} shedding
 */
function causeOf({ cause, throttled }) {
  return throttled ? "throttling" : `an ${cause}`;
}

/**
 * The measured share and its cause: `admits 45 %, overload`. The limit of an overload takes the
 * place of that word, because a row has no room for both: `admits 45 %, limit 12`.
 * @param {Circuit} circuit
 */
function admits(circuit) {
  const { condition, shedding, admitted_share: share } = circuit;
  const limit = overloadLimit(circuit);
  if (shedding && shedding.share >= 1) return condition === "down" ? `no success since the ${shedding.throttled ? "throttling" : "outage"}` : `recovers from ${causeOf(shedding)}`;
  const part = `admits ${share === undefined ? "some" : percent(share)}`;
  if (shedding?.throttled && condition === "down") return `${part}, throttled`;
  if (condition === "down" && shedding) return `stopped for ${causeOf(shedding)}`;
  if (!limit) return `${part}, ${shedding?.cause ?? "ramp"}`;
  if (circuit.division) return `${part}, ${whoYields(circuit.division)}`;
  return `${part}, ${limit.rate > 0 ? `${rate(limit.rate)}/s each` : `limit ${number(fleetCalls(limit))}`}`;
}

/**
 * The last incident of a circuit that has none now, if it has ended not long ago.
 * @param {Circuit} circuit
 * @param {number} now Cluster time, in milliseconds.
 */
export function recentIncident({ incident, last_incident: last }, now) {
  if (incident || !last?.ended_at) return undefined;
  const endedAt = Date.parse(last.ended_at);
  return now - endedAt < REMEMBERED_MS ? { incident: last, endedAt, lastedMs: endedAt - Date.parse(last.started_at) } : undefined;
}

/**
 * The calls that the fleet may run at a time.
 * @param {RunningLimit} limit
 */
function fleetCalls({ total }) {
  return Math.max(1, Math.round(total));
}

/** @param {RunningLimit} limit */
function limitMeaning(limit) {
  const paced = limit.rate > 0 ? ` Each replica may begin ${rate(limit.rate)} calls per second.` : "";
  if (paced && limit.total <= 1) return paced;
  return `${paced} The fleet may run about ${counted(fleetCalls(limit), "call")} at a time.`;
}

/**
 * @param {Circuit} circuit
 * @param {Shedding} shedding
 */
function sheddingMeaning(circuit, { share, reason, capacity, throttled }) {
  const { condition, admitted_share: admitted } = circuit;
  const limit = overloadLimit(circuit);
  if (share >= 1 && condition === "down") return `No call has succeeded since the ${throttled ? "throttling" : "outage"} began. All calls pass, and the first success ends the incident.`;
  if (share >= 1) return "All calls pass again. The incident ends if that lasts for some seconds.";
  const passes = `${admitted === undefined ? "Only some" : percent(admitted)} of the calls pass, because ${reason}.`;
  if (condition === "down") return `Calls are stopped. ${passes} They show when it is back.`;
  const answers = capacity === undefined || circuit.shedding?.cause !== "overload" ? "" : ` It answered about ${counted(capacity, "call")} per second.`;
  if (limit && circuit.division) return `${passes}${answers} ${divisionMeaning(circuit.division)}`;
  return `${passes}${answers}${limit ? limitMeaning(limit) : ""}`;
}

/**
 * The failures in a row, compared with the limit.
 * @param {Circuit} circuit
 */
export function failures({ failure_count, policy }) {
  const hasLimit = policy && !policy.adaptive && policy.max_attempts !== NEVER_OPENS;
  // Probes and calls in flight can fail after the limit is reached.
  const isWithin = hasLimit && failure_count <= policy.max_attempts;
  return isWithin ? `${number(failure_count)} of ${number(policy.max_attempts)}` : number(failure_count);
}

/**
 * What the condition and the state mean for calls.
 * @param {Circuit} circuit
 * @param {number} now Cluster time, in milliseconds.
 */
export function meaning(circuit, now) {
  const { state, expires_at, policy, probes_in_flight, probe_successes, ramp_ends_at: ramp } = circuit;
  const { condition, mode, shedding } = circuit;
  if (mode) return modeMeaning(mode, now) + (shedding ? ` Without the mode, it would shed calls because of ${causeOf(shedding)}.` : "");
  if (shedding) return sheddingMeaning(circuit, shedding);
  if (condition === "limited" && ramp) return `A rising share of the calls passes, and all of them from ${clock(ramp)} on.`;
  if (circuit.failing_services) return `All replicas of ${visible(circuit.failing_services.names.join(", "))} fail and are suspended, while another service succeeds. Look for what their calls have in common.`;
  if (isSuspended(circuit)) return `${suspendedReplicas(circuit.incident)} are suspended, and reject their calls. Each one calls again when its own probe succeeds.`;
  if (circuit.incident?.rule === "wrong_requests") return "All calls pass, but the dependency answers each one with a client error. The first success ends the incident.";
  if (circuit.unanswered) return `No call has been answered since ${clock(circuit.unanswered.since)}: ${number(circuit.unanswered.cancelled ?? 0)} were cancelled, and ${number(circuit.unanswered.running ?? 0)} still run. The dependency hangs, or these are long polls.`;
  if (circuit.condition_incomplete && condition === "healthy") return "The circuit is closed. It is not known whether calls fail: the node follows too many other circuits.";
  if (state === "closed") return condition === "failing" ? "The circuit is closed, but calls fail or are slow, or replicas are suspended." : "All calls pass.";
  if (state === "open") {
    if (!expires_at) return "The circuit is open, so no call passes. It stays open until somebody closes it.";
    return `The circuit is open, so no call passes: ${nextProbe(expires_at, now)}, at ${clock(expires_at)}. It closes when probes succeed.`;
  }
  const needed = Number(policy?.half_open_successes ?? 1);
  return (
    `The circuit is half-open, so only probes pass: ${counted(probes_in_flight, "probe")} in progress, ${probe_successes} of ${needed} ` +
    "successful ones that close the circuit."
  );
}

/**
 * @param {ModeStatus} mode
 * @param {number} now Cluster time, in milliseconds.
 */
function modeMeaning({ mode, ends_at: end, underlying_state: state }, now) {
  const calls = mode === "forced_open" ? "no call passes" : "all calls pass";
  const until = end ? `for ${roughly(Date.parse(end) - now)}, until ${clock(end)}` : "until somebody ends the mode";
  return `${MODES[mode]}: ${calls} ${until}. By its policy, the circuit is ${STATES[state].toLowerCase()}.`;
}

/**
 * The calls in the window: `31 of 207 calls failed, 3 slow`.
 * @param {Circuit} circuit
 */
export function windowFigures({ window }) {
  if (!window) return undefined;
  const slow = window.slow > 0 ? `, ${number(window.slow)} slow` : "";
  return `${number(window.failures)} of ${counted(window.calls, "call")} failed${slow}`;
}

/**
 * The failures by class: `503: 1, timeout: 2`.
 * @param {Record<string, number>} [classes]
 */
export function classFigures(classes = {}) {
  return Object.entries(classes).map(([name, count]) => `${visible(name)}: ${number(count)}`).join(", ");
}

/**
 * The rule that decided, with its figures.
 * @param {DecidingRule} rule
 */
export function ruleFigures({ kind, class: name, figure, calls }) {
  const share = `${Math.round(100 * figure)} % of ${counted(calls, "call")}`;
  switch (kind) {
    case "max_attempts":
      return `${counted(figure, "failure")} in a row`;
    case "class_max_attempts":
      return `${counted(figure, "failure")} of class ${visible(name ?? "")} in a row`;
    case "failure_count":
      return `${counted(figure, "failure")} in the window`;
    case "failure_rate":
      return `${share} failed`;
    case "slow_call_rate":
      return `${share} were slow`;
    case "retry_after":
      return `the dependency asked to try again after ${roughly(figure)}`;
    default:
      return kind.replaceAll("_", " ");
  }
}

/**
 * What began an incident: `5 failures in a row`.
 * @param {import("./types.js").Incident} incident
 */
export function incidentCause({ rule, class: name, figure, window_calls: calls, shedding, service, suspended_clients: suspended = 0, calling_clients: calling = 0 }) {
  if (rule === "suspension") return `${number(suspended)} of ${counted(calling, "replica")}${service ? ` of ${visible(service)}` : ""} stayed suspended`;
  if (rule === "wrong_requests") return `${counted(figure, "client error")} and no success for a minute`;
  if (rule === "unanswered") return `${counted(figure, "call")} and no answer for a minute`;
  if (shedding) return `shedding because of ${causeOf(shedding)}`;
  if (rule === "manual") return "opened by hand";
  return rule === "unknown" ? "not recorded" : ruleFigures({ kind: rule, class: name, figure, calls });
}

/**
 * How an incident has ended, unless that was a recovery.
 * @param {import("./types.js").Incident} [incident]
 */
export function unrecovered(incident) {
  return incident?.ended_as && `ended as ${visible(incident.ended_as)}, no recovery was seen`;
}

/**
 * How often a circuit has rejected calls: `opened 2 times`. An adaptive one stops or limits them.
 * @param {CircuitEvent[]} events Those of a period, the oldest first.
 * @param {Pick<Circuit, "policy" | "shedding" | "mode">} [current] The circuit at the end of it.
 */
export function interventions(events, current) {
  const openings = events.filter(({ type }) => type === "circuit_opened").length;
  // A shedding counts once with each cause in turn, also if it has begun before the period.
  const obeyed = [...events.filter(({ shadow }) => !shadow), ...(current && !current.mode ? [current] : [])].flatMap(({ shedding }) => shedding ?? []);
  const causes = obeyed.filter(({ since, cause }, i) => since !== obeyed[i - 1]?.since || cause !== obeyed[i - 1].cause);
  if (!current?.policy?.adaptive && causes.length === 0) return `opened ${counted(openings, "time")}`;
  const stops = causes.filter(({ cause }) => cause === "outage").length;
  return `stopped ${counted(openings + stops, "time")}, limited ${counted(causes.length - stops, "time")}`;
}

/**
 * Events of the state underneath a mode, with those that they would be without the mode.
 * @type {Record<string, string>}
 */
const SHADOWS = {
  shadow_opened: "circuit_opened",
  shadow_half_opened: "circuit_half_opened",
  shadow_closed: "circuit_closed",
  shadow_reset: "circuit_reset",
  shadow_reporter_suspect: "reporter_suspect",
};

/**
 * An event in words, without its reason.
 * @param {import("./recent-events.js").EventRow} event
 * @returns {string}
 */
export function happened(event) {
  const { type, cause, count, failure_count, openings_in_a_row, expires_at, rule, classes, mode } = event;
  const byHand = cause === "manual" ? " by hand" : "";
  if (type in SHADOWS) return `Without the mode: ${happened({ ...event, type: SHADOWS[type] })}`;
  if (event.shedding) {
    const { shadow, subtype, shedding } = event;
    const change = subtype === "shedding_started" ? "Began to shed calls" : "Sheds calls";
    const text = subtype === "shedding_ended" ? "No longer sheds calls" : `${change} because of ${causeOf(shedding)}`;
    return shadow ? `Without the mode: ${text}` : text;
  }
  if (event.subtype === "condition_updated") return `Became ${event.condition}`;
  if (event.incident && ["suspension_started", "wrong_requests_started", "unanswered_started"].includes(event.subtype ?? "")) return `Incident: ${incidentCause(event.incident)}`;
  if (["suspension_ended", "wrong_requests_ended", "unanswered_ended"].includes(event.subtype ?? "")) {
    const suspended = event.incident?.service ? visible(event.incident.service) : "most replicas";
    const subject = event.subtype === "suspension_ended" ? `The suspension of ${suspended}` : `The incident of ${event.subtype === "unanswered_ended" ? "unanswered calls" : "client errors"}`;
    const isSilent = event.incident?.ended_as === "silence";
    return isSilent ? `${subject} ${unrecovered(event.incident)}` : `${subject} is over`;
  }
  if (event.subtype === "settings_forgotten") return "The kept settings were forgotten";
  if (event.subtype === "settings_changed") return "The kept settings were changed";
  if (event.subtype === "entry_changed") return "Policy changed before the registration";
  switch (type) {
    case "mode_changed":
      if (!mode || mode.mode === "normal") return cause === "expiry" ? "The mode ended" : `The mode ended${byHand}`;
      return mode.ends_at ? `${MODES[mode.mode]} until ${clock(mode.ends_at)}` : MODES[mode.mode];
    case "registration":
      return "Registered";
    case "connection_unregistered":
      return "Removed";
    case "connection_removed":
      return `Removed, because it was not used${event.incident?.ended_as ? `. Its incident ${unrecovered(event.incident)}` : ""}`;
    case "configured":
      return "Policy changed";
    case "failure": {
      const since = event.since && clock(event.since) !== clock(event.time) ? ` since ${clock(event.since)}` : "";
      return [counted(count, "failed call") + since, classFigures(classes)].filter(Boolean).join(", ");
    }
    case "circuit_opened": {
      const again = openings_in_a_row > 1 ? ` (opening ${openings_in_a_row} in a row)` : "";
      const figures = rule ? ruleFigures(rule) : `${counted(failure_count, "failure")} in a row`;
      if (cause === "threshold") return `Opened: ${figures}${again}`;
      if (cause === "expiry") return `Opened again, because it was half-open for too long${again}`;
      return cause === "probe" ? `Opened again, because a probe failed${again}` : `Opened${byHand}${again}`;
    }
    case "circuit_half_opened":
      return "Half-opened";
    case "circuit_closed": {
      const ramp = event.ramp_ends_at ? ` (a rising share of the calls passes until ${clock(event.ramp_ends_at)})` : "";
      if (cause === "expiry") return `Closed, because it was half-open for too long${ramp}`;
      return (cause === "probe" ? "Closed, because probes succeeded" : `Closed${byHand}`) + ramp;
    }
    case "circuit_reset":
      return `Reset${byHand}`;
    case "probe_expired":
      return "A probe ended without a result";
    case "reporter_suspect": {
      const pause = expires_at ? ` for ${roughly(Date.parse(expires_at) - Date.parse(event.time))}` : "";
      return `Suspended${pause}${rule ? `: ${ruleFigures(rule)}` : ""}`;
    }
    case "expiry_changed":
      return expires_at ? `Half-opens at ${clock(expires_at)} instead` : "Stays open until it is closed by hand";
    default:
      return type.replaceAll("_", " ");
  }
}

/** @typedef {{ from: number, to: number, state: State | "shedding" | "gap" }} Stretch A time in one state, in milliseconds. */

/**
 * The states that clients obeyed, the shedding, and the gaps. Later ones cover earlier ones.
 * @param {Pick<CircuitHistory, "from" | "to" | "events" | "gaps">} history
 * @param {Pick<Circuit, "shedding" | "mode"> & { state: State | "unspecified" }} current Its state
 *   counts if no event changes it.
 * @returns {Stretch[]}
 */
export function stretches({ from, to, events, gaps }, current) {
  const end = Date.parse(to);
  const changes = events.filter((event) => event.name && event.new_state !== event.previous_state);
  /** @type {Stretch[]} */
  const found = [];
  let start = Date.parse(from);
  let state = changes[0]?.previous_state ?? current.state;
  const add = (/** @type {number} */ until) => {
    // An unregistered circuit has no state.
    if (until > start && state !== "unspecified") found.push({ from: start, to: until, state });
    start = until;
  };
  for (const event of changes) {
    add(Date.parse(event.time));
    state = event.new_state;
  }
  add(end);
  found.push(...sheddingStretches(Date.parse(from), end, events, current));
  return [...found, ...gaps.map((gap) => ({ from: Date.parse(gap.from), to: Date.parse(gap.to), state: /** @type {const} */ ("gap") }))];
}

/**
 * @param {number} from
 * @param {number} to
 * @param {CircuitEvent[]} events The oldest first.
 * @param {Pick<Circuit, "shedding" | "mode">} current
 * @returns {Stretch[]}
 */
function sheddingStretches(from, to, events, current) {
  /** The end of each shedding, by its start. @type {Map<string, number | undefined>} */
  const ends = new Map();
  /** @type {string | undefined} */
  let lasting;
  for (const { shedding, shadow, subtype, time, incident, mode, new_state: after, previous_state: before } of events) {
    // Shedding can have begun before the first event, and a transition ends it.
    const start = shadow ? undefined : shedding?.since ?? lasting ?? incident?.shedding?.since;
    if (start === undefined || (!shedding && !mode && after === before && !incident?.ended_at)) continue;
    lasting = shedding && subtype !== "shedding_ended" ? start : undefined;
    if (ends.get(start) === undefined) ends.set(start, lasting ? undefined : Date.parse(time));
  }
  if (current.shedding && !current.mode) ends.set(current.shedding.since, undefined);
  return [...ends].map(([start, end]) => ({ from: Math.max(from, Date.parse(start)), to: end ?? to, state: "shedding" }));
}
