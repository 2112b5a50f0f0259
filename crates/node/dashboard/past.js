// The page of a circuit at a given time. The circuit may be gone by now.

import { circuitPage, circuitPath } from "./api.js";
import { RANGES } from "./axes.js";
import { Chart, stateText } from "./chart.js";
import { Name } from "./dialog.js";
import { EventText, Events, TimeLink } from "./events.js";
import { FLEET_INTERVAL_MS } from "./fleet.js";
import { ago, clock, roughly } from "./format.js";
import { GoToTime, RangeChoice } from "./history.js";
import { useRange } from "./parameters.js";
import { usePolled } from "./poll.js";
import { ActionButtons } from "./rights.js";
import { stallTimes } from "./stalls.js";
import { interventions, stretches } from "./state.js";
import { suspectText, suspensionsIn } from "./suspensions.js";
import { callsIn } from "./traffic.js";
import { html, unbroken, useMemo } from "./ui.js";

/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */
/** @typedef {import("./types.js").CircuitHistory} CircuitHistory */
/** @typedef {import("./types.js").CircuitName} CircuitName */
/** @typedef {import("./types.js").Client} Client */

const [MINUTE_MS, DAY_MS] = [60_000, 86_400_000];
/** For a range that reaches the present, and for the rest, which changes only if a node returns. */
const [REFRESH_MS, SETTLED_REFRESH_MS] = [15_000, 5 * MINUTE_MS];
/** How far before the range the page looks for the event that explains its first state. */
const LOOK_BACK_MS = 14 * DAY_MS;
/** The limit of the node. */
const MAX_SINCE_MS = 366 * DAY_MS;
const MAX_EVENTS = 1_000;
/** The number of suspensions that the summary names. */
const NAMED = 5;

/**
 * The history between two times.
 * @param {CircuitName} name
 * @param {[number, number] | null} times `null`: there is nothing to read.
 * @param {Record<string, number>} parameters
 * @param {number} [intervalMs]
 * @returns {{ data?: CircuitHistory, problem?: string }}
 */
function useHistory(name, times, parameters, intervalMs = SETTLED_REFRESH_MS) {
  return usePolled(times && (() => circuitPath(name, "history", { from_ms: times[0], length_ms: times[1] - times[0], ...parameters })), intervalMs);
}

/** @param {CircuitEvent} event */
const hasState = ({ name }) => name !== undefined;

/**
 * @param {{ name: CircuitName, circuit?: Circuit, events: CircuitEvent[], at: number, now: number }} props
 *   `events` are the newest ones, which the history can lack.
 */
export function Past({ name, circuit, events, at, now }) {
  const [chosen, setRange] = useRange(RANGES.slice(1));
  const range = chosen || RANGES[1][0];
  const from = Math.floor((at - Number(range) / 2) / MINUTE_MS) * MINUTE_MS;
  const to = from + Number(range);
  const isKept = at <= now + MINUTE_MS && at > now - MAX_SINCE_MS;
  const interval = to > now - MINUTE_MS ? REFRESH_MS : SETTLED_REFRESH_MS;
  const { data: history, problem } = useHistory(name, isKept ? [from, to] : null, { max_events: MAX_EVENTS }, interval);
  const before = useHistory(name, isKept ? [from - LOOK_BACK_MS, from] : null, { step_ms: DAY_MS, max_events: 200 });
  const isRead = history !== undefined && (before.data ?? before.problem) !== undefined;
  const known = useMemo(() => {
    const newest = history?.events.at(-1)?.revision ?? 0;
    const newer = events.filter(({ type, revision, time }) => type !== "failure" && revision > newest && Date.parse(time) <= to);
    const all = [...(before.data?.events ?? []), ...(history?.events ?? []), ...newer];
    return [...new Map(all.map((event) => [event.revision, event])).values()].sort((a, b) => a.revision - b.revision);
  }, [history, before.data, events[0]?.revision, events.length, to]);
  // If nothing had happened for a long time, only the next event knows the state.
  const needsLater = isRead && !known.some(hasState);
  const { data: later } = useHistory(name, needsLater ? [from, from + MAX_SINCE_MS] : null, { step_ms: DAY_MS, max_events: MAX_EVENTS });
  const inRange = useMemo(() => known.filter(({ time }) => Date.parse(time) >= from).reverse(), [known, from]);
  const needsLookUp = circuit && history?.suspensions?.some(({ client }) => client.session && !client.host);
  /** @type {{ data?: import("./types.js").CallerList }} */
  const { data: callers } = usePolled(needsLookUp ? () => circuitPath(name, "callers") : null, FLEET_INTERVAL_MS);
  const clients = callers?.failing;
  const [summary, chart] = useMemo(() => {
    if (!history || !isRead) return [];
    const quiet = later?.events.length === MAX_EVENTS ? undefined : later && (later.events.find(hasState)?.previous_state ?? circuit?.state);
    const state = known.find(hasState)?.previous_state ?? quiet ?? "unspecified";
    // Of too many events, the node returns the newest.
    const cut = history.events.length === MAX_EVENTS ? [{ from: history.from, to: history.events[0].time }] : [];
    const gaps = [...history.gaps, ...cut];
    const states = stretches({ ...history, events: known, gaps }, { ...circuit, state });
    const suspended = suspensionsIn(history, clients);
    const beginsShedding = states.some((each) => each.state === "shedding" && each.from <= from && from < each.to);
    const begun = beginsShedding ? known.filter(({ time, shedding, shadow }) => shedding && !shadow && Date.parse(time) < from).slice(-1) : [];
    const counts = interventions([...begun, ...inRange.toReversed()], { policy: circuit?.policy });
    const calls = callsIn(history);
    const time = Math.min(at, Date.parse(history.to) - 1);
    return [
      html`<${Summary} name=${name} at=${time} states=${states} stalls=${calls.stalls} suspended=${suspended} events=${known} />`,
      html`<${Chart} calls=${calls} stretches=${states} suspensions=${suspended} interventions=${counts} at=${at} />`,
    ];
  }, [history, isRead, known, later, clients, at, circuit?.state]);
  const when = at > now + MINUTE_MS ? "which is still to come" : ago(now - at);
  return html`
    <main>
      <h1><${Name} name=${name} /></h1>
      <p class="meaning">At <time datetime=${new Date(at).toISOString()}>${clock(at)}</time>, ${when}. <a href=${circuitPage(name)}>Show the present</a></p>
      ${summary}
      <section class="history">
        <div class="title"><h2>History</h2><${RangeChoice} label="Range" ranges=${RANGES.slice(1)} range=${range} choose=${setRange} /></div>
        ${!isKept && html`<p class="note">No node has the history of that time.</p>`}
        ${isKept && (problem || !isRead) && html`<p class="note">${problem ?? "Loading..."}</p>`}
        ${chart}
        ${history && history.gaps.length > 0 && html`<p class="note">No node has the history of the times whose state is not known.</p>`}
        ${history && history.events_left_out > 0 && html`<p class="note">Some events are left out, because there were too many. A shorter range can have more of them.</p>`}
        <${GoToTime} key=${at} name=${name} at=${at} />
        ${circuit && isKept && from < now && html`<${ActionButtons} buttons=${[[{ kind: "try", circuit, period: [from, to] }, "Try another policy..."]]} />`}
      </section>
      ${isRead && html`<${Events} name=${name} events=${inRange} empty="No event is recorded in this range." clients=${clients} at=${at} now=${now} />`}
    </main>
  `;
}

/**
 * What clients obeyed at a time. People seldom know the second, so it has the suspensions within a
 * minute of that time.
 * @param {{ name: CircuitName, at: number, states: import("./state.js").Stretch[],
 *   suspended: import("./suspensions.js").Suspension[], events: CircuitEvent[],
 *   stalls: import("./stalls.js").Stall[] }} props
 */
function Summary({ name, at, states, stalls, suspended, events }) {
  const state = states.findLast(({ from, to }) => from <= at && at < to)?.state;
  const isChange = (/** @type {CircuitEvent} */ event) => event.mode || event.new_state !== event.previous_state || (event.shedding && !event.shadow);
  const change = state === "gap" ? undefined : events.findLast((event) => Date.parse(event.time) <= at && hasState(event) && isChange(event));
  const near = suspended.filter(({ from, to }) => from <= at + MINUTE_MS && to >= at - MINUTE_MS);
  const named = near.slice(0, NAMED).map(({ client, from, to, lasts }) => html`<p><bdi>${suspectText(client)}</bdi> from ${clock(from)} ${lasts ? "until now" : `to ${clock(to)}`} (${roughly(to - from)})</p>`);
  const stall = stalls.find(({ from, to }) => from <= at && at <= to);
  const hasIncident = state !== undefined && state !== "gap" && state !== "closed";
  /** @type {[string, unknown][]} */
  const rows = [
    ["State", state ? stateText(state) : "Not registered, or not known"],
    ["Cluster", stall && `Stalled ${stallTimes(stall)}. Clients may have decided alone`],
    ["Suspended", near.length > 0 && html`${named}${near.length > NAMED && `and ${near.length - NAMED} more`}`],
    ["Last change", change && html`<${TimeLink} name=${name} time=${change.time} /> <${EventText} event=${change} />${change.reason && html`: <bdi>${change.reason}</bdi>`}`],
  ];
  return html`
    <dl class=${`summary ${hasIncident ? "incident" : ""} ${near.length > 0 ? "trouble" : ""}`}>
      ${rows.filter(([, value]) => value).map(([label, value]) => html`<div><dt>${label}</dt><dd>${unbroken(value)}</dd></div>`)}
    </dl>
  `;
}
