// The parts of the dashboard that need no browser.

import assert from "node:assert/strict";
import { test } from "node:test";

import { commandIn, namesIn } from "../../../crates/node/dashboard/commands.js";
import { readEvents } from "../../../crates/node/dashboard/event-stream.js";
import { clock, duration, parseDuration, parseTime, percent, roughly, visible } from "../../../crates/node/dashboard/format.js";
import { Model } from "../../../crates/node/dashboard/model.js";
import { changeText, changesIn, eventChangeText, originText } from "../../../crates/node/dashboard/policy.js";
import { problemsOf } from "../../../crates/node/dashboard/problems.js";
import { RecentEvents, repeats } from "../../../crates/node/dashboard/recent-events.js";
import { reworded } from "../../../crates/node/dashboard/refusals.js";
import { maySee } from "../../../crates/node/dashboard/scopes.js";
import { drawing } from "../../../crates/node/dashboard/stalls.js";
import { detail, failures, happened, interventions, meaning, stretches } from "../../../crates/node/dashboard/state.js";
import { suspectText, suspectsOf } from "../../../crates/node/dashboard/suspensions.js";
import { fittingRange, marks, scale } from "../../../crates/node/dashboard/axes.js";
import { callsIn, shownFigures, shownRates, trafficIn } from "../../../crates/node/dashboard/traffic.js";

test("a date of another year has its year", () => {
  assert.match(clock("2020-06-15T12:00:00Z"), /2020/);
  assert.doesNotMatch(clock(Date.now()), /\d{4}/);
});

test("durations are written as they are read", () => {
  for (const [ms, text] of /** @type {[number, string][]} */ ([
    [0, "0s"],
    [1, "1ms"],
    [1_500, "1s 500ms"],
    [90_000, "1m 30s"],
    [90_061_000, "1d 1h 1m 1s"],
  ])) {
    assert.equal(duration(ms), text);
    assert.equal(parseDuration(text), ms);
  }
  assert.equal(parseDuration(" 1h30m "), 5_400_000);
  for (const invalid of ["", "soon", "10", "1.5s", "10 s x", "5mins", "-1s"]) {
    assert.equal(parseDuration(invalid), undefined, invalid);
  }
  assert.equal(roughly(-5), "0 s");
  assert.equal(roughly(59_001), "1 min 0 s");
  assert.equal(roughly(29 * 60_000 + 20_000), "29 min");
});

test("invisible characters are shown", () => {
  assert.equal(visible("payment api"), "payment api");
  assert.equal(visible("a\u200bb\u202e"), "a\\u{200b}b\\u{202e}");
  assert.equal(visible(" a\u00a0"), "\\u{20}a\\u{a0}");
  assert.equal(visible("платежи 支付 é"), "платежи 支付 é");
});

test("a division names who yields, both limits, and why", () => {
  const reindex = { services: ["re\u202eindex"], cause: "crowding", limit: { running: 1, rate: 1.24 }, spared_clients: 0 };
  const jobs = { services: ["a", "b", "c", "d"], cause: "background", limit: { running: 1, rate: 0 }, spared_clients: 2 };
  const divided = (/** @type {(typeof reindex)[]} */ yielding, condition = "limited") =>
    /** @type {any} */ ({
      state: "closed",
      condition,
      admitted_share: 0.45,
      shedding: { share: 0.4, cause: "overload", reason: "the dependency is overloaded" },
      limit: { total: 9, rate: 2 },
      division: { yielding, others: { running: 2, rate: 5 } },
    });
  assert.match(detail(divided([reindex]), 0), /, re\\u\{202e\}index is deprioritized$/);
  assert.match(detail(divided([jobs, reindex]), 0), /, 5\sservices are deprioritized$/);
  assert.equal(
    meaning(divided([jobs, reindex]), 0).split("overloaded. ")[1],
    "Each busy replica of a, b, c and 1 more may run 1 call at a time, because these are background services. " +
      "Each replica of re\\u{202e}index may begin 1.2 calls per second, because that service would crowd out the others. " +
      "Each other replica may begin 5 calls per second.",
  );
  assert.doesNotMatch(meaning(divided([reindex], "down"), 0), /replica/);
});

test("a list of services is read as it is written", () => {
  const read = (/** @type {string} */ text) => {
    const form = new FormData();
    form.set("background_services", text);
    return changesIn(form, []).policy.background_services;
  };
  for (const [text, names] of /** @type {[string, string[]][]} */ ([
    ["none", []],
    ["reindex, nightly export", ["reindex", "nightly export"]],
    ['"none", "a,b", " c", "d\\u200b", <b>', ["none", "a,b", " c", "d\u200b", "<b>"]],
  ])) {
    assert.deepEqual(read(text), { names });
    assert.equal(changeText({ after: { background_services: { names } } }), `background_services from inherited to ${text}`);
  }
  for (const invalid of ["a,", ",a", "a,,b", '"a', 'a"b', '""', '"\\x"']) assert.throws(() => read(invalid), /is not/, invalid);
});

test("a form sets options, and clears those that are empty", () => {
  const form = new FormData();
  const values = {
    max_attempts: "off",
    expiry: "never",
    failure_rate_threshold: "33.3 %",
    window: "10s",
    classes: "a=b=3, __proto__=off",
    slow_as_failure: "yes",
    half_open_timeout: "off",
    ramp_min: "",
  };
  for (const [name, value] of Object.entries(values)) form.set(name, value);
  const { policy, clear } = changesIn(form, ["ramp_min", "max_attempts", "backoff_factor"]);
  assert.deepEqual(clear.sort(), ["backoff_factor", "ramp_min"]);
  assert.equal(
    JSON.stringify(policy),
    '{"max_attempts":4294967295,"expiry":{"never":true},' +
      '"classes":{"rules":{"a=b":{"max_attempts":3},"__proto__":{"max_attempts":4294967295}}},' +
      '"failure_rate_threshold":0.333,"slow_as_failure":true,"window":{"ms":10000},"half_open_timeout_ms":0}',
  );
  for (const [name, value] of [["slow_as_failure", "constructor"], ["classes", "404"], ["ramp_min", "0.5"], ["expiry", "-1s"]]) {
    const wrong = new FormData();
    wrong.set(name, value);
    assert.throws(() => changesIn(wrong, []), /is not/, `${name} ${value}`);
  }
});

/** @param {string} identifier @param {object} more @returns {any} */
const circuit = (identifier, more = {}) => ({
  name: { identifier },
  condition: "healthy",
  state: "closed",
  generation: 1,
  failure_count: 0,
  openings_in_a_row: 0,
  metadata: {},
  revision: 1,
  ...more,
});

/** @param {string} identifier @param {string} type @param {object} more @returns {any} */
const event = (identifier, type, more) => ({
  name: { identifier },
  type,
  time: "2026-12-17T14:03:22Z",
  generation: 1,
  failure_count: 0,
  openings_in_a_row: 0,
  previous_state: "closed",
  new_state: "closed",
  ...more,
});

const ALL = { search: "", scope: null, conditions: [], states: [] };
const NOW = Date.parse("2026-12-17T14:05:02Z");

test("events keep the circuits up to date", () => {
  const model = new Model();
  for (const identifier of ["b", "c", "a"]) model.set(circuit(identifier));
  const names = () => model.select(ALL, NOW).circuits.map(({ name }) => name.identifier).join(" ");
  assert.equal(names(), "a b c");
  const copy = model.copy();

  assert.equal(model.apply(event("c", "failure", { revision: 2, failure_count: 1, reason: "timeout" })), false);
  assert.equal(model.get({ identifier: "c" })?.failure_count, 1);
  const opened = { revision: 3, generation: 2, new_state: "open", condition: "down", openings_in_a_row: 1, expires_at: "2026-12-17T14:04:22Z" };
  model.apply(event("c", "circuit_opened", opened));
  assert.equal(names(), "c a b", "open circuits come first");
  const { state, expires_at: end, last_reason: reason } = model.get({ identifier: "c" }) ?? {};
  assert.deepEqual([state, end, reason], ["open", "2026-12-17T14:04:22Z", "timeout"]);
  model.apply(event("c", "failure", { revision: 2, failure_count: 9 }));
  assert.equal(model.get({ identifier: "c" })?.failure_count, 0, "an old event changes nothing");

  assert.equal(model.apply(event("d", "registration", { revision: 4 })), true, "its policy is not known yet");
  model.apply(event("a", "connection_unregistered", { revision: 5, new_state: "unspecified" }));
  assert.equal(names(), "c b d");
  assert.deepEqual(model.select(ALL, NOW).counts, { down: 1, limited: 0, failing: 0, forced: 0, healthy: 2 });
  assert.deepEqual(copy.select(ALL, NOW).counts, { down: 0, limited: 0, failing: 0, forced: 0, healthy: 3 }, "a copy does not change");
});

test("a mode decides about calls, and the state underneath goes on", () => {
  const model = new Model();
  for (const identifier of ["a", "b"]) model.set(circuit(identifier));
  const status = () => {
    const { state, expires_at: end, mode } = model.get({ identifier: "b" }) ?? {};
    return [state, end, mode?.mode, mode?.underlying_state];
  };
  const later = "2026-12-17T15:00:00Z";
  /** @param {string} mode @param {string | undefined} end */
  const to = (mode, end) => ({ mode: { previous: "normal", mode, ends_at: end } });
  const forced = { revision: 2, new_state: "open", expires_at: later, condition: "forced", reason: "maintenance", ...to("forced_open", later) };
  assert.equal(model.apply(event("b", "mode_changed", forced)), false);
  assert.deepEqual(status(), ["open", later, "forced_open", "closed"]);

  const shadow = { previous_state: "closed", new_state: "open" };
  const same = { previous_state: "open", new_state: "open" };
  model.apply(event("b", "shadow_opened", { revision: 3, generation: 2, expires_at: "2026-12-17T14:30:00Z", shadow, ...same }));
  assert.deepEqual(status(), ["open", later, "forced_open", "open"]);

  model.apply(event("b", "mode_changed", { revision: 4, generation: 2, new_state: "closed", ...to("metrics_only", undefined) }));
  assert.deepEqual(status(), ["closed", undefined, "metrics_only", "open"]);
  const names = model.select(ALL, NOW).circuits.map(({ name }) => name.identifier);
  assert.deepEqual(names, ["b", "a"], "circuits with a mode come before healthy ones");

  const end = "2026-12-17T14:30:00Z";
  model.apply(event("b", "mode_changed", { revision: 5, generation: 2, new_state: "open", expires_at: end, ...to("normal", undefined) }));
  assert.deepEqual(status(), ["open", end, undefined, undefined]);
});

test("a form describes a bulk command", () => {
  const form = new FormData();
  const values = { identifier: "pay*", scope: "=a*b", metadata: "team = pay, region=eu*", states: "open", action: "forced_open", duration: "30m" };
  for (const [name, value] of Object.entries(values)) form.set(name, value);
  assert.deepEqual(namesIn(form), [{ identifier: "pay*" }]);
  assert.deepEqual(commandIn(form), {
    selector: { scope: "a\\*b", metadata: { team: "pay", region: "eu*" }, states: ["open"] },
    set_mode: { mode: "forced_open", duration_ms: 1_800_000 },
  });
  form.set("metadata", "team");
  assert.throws(() => commandIn(form), /"team" is not like/);
  const empty = new FormData();
  empty.set("action", "configure");
  empty.set("max_attempts", "inherit");
  assert.deepEqual(commandIn(empty), { selector: {}, configure: { policy: {}, clear: ["max_attempts"] } });
});

test("a history has the states between events, and what is not known", () => {
  const [from, to] = ["2026-12-17T14:00:00Z", "2026-12-17T15:00:00Z"];
  const at = (/** @type {number} */ minute) => Date.parse(from) + minute * 60_000;
  const time = (/** @type {number} */ minute) => new Date(at(minute)).toISOString();
  const events = [
    event("a", "circuit_opened", { time: time(10), new_state: "open" }),
    { ...event("a", "configured", { time: time(12) }), name: undefined },
    event("a", "circuit_closed", { time: time(20), previous_state: "open" }),
  ];
  const gaps = [{ from: time(30), to: time(40) }];
  const history = { from, to, step_ms: 60_000, periods: [], events, gaps };
  assert.deepEqual(stretches(history, { state: "open" }), [
    { from: at(0), to: at(10), state: "closed" },
    { from: at(10), to: at(20), state: "open" },
    { from: at(20), to: at(60), state: "closed" },
    { from: at(30), to: at(40), state: "gap" },
  ]);
  assert.deepEqual(stretches({ ...history, events: [], gaps: [] }, { state: "open" }), [{ from: at(0), to: at(60), state: "open" }]);
});

test("a search looks at names, scopes and metadata", () => {
  const model = new Model();
  model.set(circuit("stock", { name: { scope: "Shop", identifier: "stock" } }));
  model.set(circuit("mail", { metadata: { team: "Growth" } }));
  const found = (/** @type {object} */ query) => model.select({ ...ALL, ...query }, NOW).circuits.map(({ name }) => name.identifier);
  assert.deepEqual(found({ search: "shop st" }), ["stock"]);
  assert.deepEqual(found({ search: "growth" }), ["mail"]);
  assert.deepEqual(found({ search: "stock growth" }), []);
  assert.deepEqual(found({ scope: "" }), ["mail"]);
  assert.deepEqual(found({ scope: "Shop" }), ["stock"]);
  assert.deepEqual(found({ conditions: ["down"] }), []);
  assert.deepEqual(model.scopes(), ["", "Shop"]);
});

test("server-sent events can arrive in any pieces", async () => {
  const text = 'id: a\ndata: {"n":"é"}\n\n:\n\nevent: progress\ndata: {"n":2}\n\n';
  const bytes = new TextEncoder().encode(text);
  for (const size of [1, 7, 1000]) {
    const pieces = [];
    for (let i = 0; i < bytes.length; i += size) pieces.push(bytes.slice(i, i + size));
    /** @type {unknown[]} */
    const received = [];
    await readEvents(/** @type {any} */ (ReadableStream).from(pieces), (events) => received.push(...events));
    assert.deepEqual(received, [
      { type: "message", id: "a", data: { n: "é" } },
      { type: "progress", id: "", data: { n: 2 } },
    ]);
  }
});

test("a change of the rules for classes says whether the others stay", () => {
  const rules = { 404: { ignored: true } };
  const change = { before: { classes: { rules, replace: true } }, after: { classes: { rules, remove: ["503"] } } };
  assert.equal(changeText(change), "classes from only 404=ignored to 404=ignored, 503=none");
});

test("a change of a policy has old and new values", () => {
  const change = { before: { max_attempts: 5 }, after: { max_attempts: 3, window: { calls: 2 } } };
  assert.equal(changeText(change), "max_attempts from 5 to 3, window from inherited to 2 calls");
  assert.equal(changeText({}), "");
  assert.equal(changeText({ global_after: { inactive_threshold_ms: 3_600_000 } }), "inactive_threshold from inherited to 1h");
});

/** @param {number} share The failed part of 10 calls per second. @param {object} more @returns {any} */
const traffic = (share, more = {}) => (
  { calls_per_second: 10, failed_share: share, slow_share: 0, rejected_per_second: 0, calls: 300, failures: 300 * share, ...more }
);

test("the worst condition comes first, and failing circuits are sorted by their share", () => {
  const model = new Model();
  for (const identifier of ["a", "b"]) model.set(circuit(identifier));
  for (const identifier of ["c", "d", "e", "f"]) model.set(circuit(identifier, { condition: "failing" }));
  model.set(circuit("g", { condition: "forced", state: "open", mode: { mode: "forced_open" } }));
  model.set(circuit("h", { condition: "down", state: "half_open" }));
  model.set(circuit("i", { condition: "limited", shedding: {} }));
  model.set(circuit("j", { condition: "down", shedding: {} }));
  model.traffic = new Map([
    ["a", traffic(0)],
    ["b", traffic(0.003)],
    ["c", traffic(0, { rejected_per_second: 0.05 })],
    ["d", traffic(0.27)],
    ["e", traffic(0.29)],
    ["f", traffic(0, { slow_share: 0.6 })],
  ]);
  const names = (/** @type {Model} */ model, query = {}) => model.select({ ...ALL, ...query }, NOW).circuits.map(({ name }) => name.identifier).join(" ");
  assert.equal(names(model), "h j i f d e c g b a");
  assert.deepEqual(model.counts, { down: 2, limited: 1, failing: 4, forced: 1, healthy: 2 });
  assert.deepEqual(model.select(ALL, NOW).counts, model.counts);
  assert.equal(names(model, { conditions: ["down", "forced"] }), "h j g");
  assert.deepEqual(["open", "half_open", "shedding", "closed"].map((state) => names(model, { states: [state] })), ["g", "h", "j i", "b a"]);
  const copy = model.copy();
  model.traffic = new Map([["j", traffic(0, { calls_per_second: 0, rejected_per_second: 4 })]]);
  assert.equal(names(model, { conditions: ["down"] }), "j h", "an outage with calls comes before an idle one");
  model.traffic = new Map();
  assert.deepEqual([names(model), names(copy)], ["h j i c d e f g a b", "h j i f d e c g b a"]);
});

test("a condition that changes without an event comes from the node's list, unless an event is newer", () => {
  const model = new Model();
  for (const identifier of ["a", "b", "c"]) model.set(circuit(identifier));
  model.set(circuit("d", { condition: "failing" }));
  model.set(circuit("e", { condition: "down", state: "open" }));
  const conditions = () => [..."abcde"].map((identifier) => model.get({ identifier })?.condition).join(" ");
  model.apply(event("b", "success", { revision: 11 }));
  model.apply(event("c", "shedding_started", { revision: 12, subtype: "shedding_started", shedding: {}, condition: "down" }));
  model.settle(["a", "b"].map((identifier) => circuit(identifier, { condition: "failing" })), 10);
  assert.equal(conditions(), "failing failing down healthy down");
  model.settle([circuit("c", { condition: "limited", shedding: {} })], 12);
  assert.equal(conditions(), "healthy healthy limited healthy down");
  assert.deepEqual(model.counts, model.select(ALL, NOW).counts);
});

test("an incident lasts through failed probes", () => {
  const model = new Model();
  model.set(circuit("a"));
  const incident = { id: 2, started_at: "2026-12-17T14:00:00Z" };
  const after = (/** @type {string} */ type, /** @type {number} */ revision, /** @type {object} */ more) => {
    model.apply(event("a", type, { revision, generation: revision, ...more }));
    return [model.get({ identifier: "a" })?.incident, model.counts];
  };
  assert.deepEqual(after("circuit_opened", 2, { new_state: "open", condition: "down", incident }), [incident, { down: 1, limited: 0, failing: 0, forced: 0, healthy: 0 }]);
  assert.deepEqual(after("circuit_half_opened", 3, { new_state: "half_open" }), [incident, { down: 1, limited: 0, failing: 0, forced: 0, healthy: 0 }]);
  assert.deepEqual(after("circuit_opened", 4, { new_state: "open" })[0], incident);
  const ended = { ...incident, ended_at: "2026-12-17T14:03:00Z" };
  assert.deepEqual(after("circuit_closed", 5, { condition: "healthy", incident: ended }), [undefined, { down: 0, limited: 0, failing: 0, forced: 0, healthy: 1 }]);
  assert.deepEqual(after("connection_unregistered", 6, { new_state: "unspecified" })[1], { down: 0, limited: 0, failing: 0, forced: 0, healthy: 0 });
});

test("the chart has round numbers, and a range that fits the incident", () => {
  assert.deepEqual(scale(0.047), { unit: "a second", ms: 1_000, top: 60 });
  assert.deepEqual(scale(3 / 60_000), { unit: "a minute", ms: 60_000, top: 3 });
  assert.equal(scale(0).top, 1);
  const at = (/** @type {number} */ hour, /** @type {number} */ minute) => new Date(2026, 11, 17, hour, minute).getTime();
  assert.deepEqual(marks(at(13, 7), at(14, 7)).map(({ time }) => time), [at(13, 15), at(13, 30), at(13, 45), at(14, 0)]);
  assert.deepEqual(marks(at(-40, 0), at(14, 0)).map(({ time }) => time), [at(-24, 0), at(0, 0)]);
  const minutes = [0, 3, 5, 40, 600, 99_999].map((age) => Number(fittingRange(age * 60_000)) / 60_000);
  assert.deepEqual(minutes, [5, 5, 15, 60, 1_440, 20_160]);
});

test("figures do not mislead", () => {
  assert.deepEqual([0, 0.001, 0.284, 0.999, 1].map(percent), ["0 %", "<1 %", "28 %", ">99 %", "100 %"]);
  const policy = { max_attempts: 5 };
  assert.deepEqual([5, 6].map((count) => failures(circuit("a", { failure_count: count, policy }))), ["5 of 5", "6"]);
});

test("ignored calls have not succeeded", () => {
  const series = { calls: [10], failures: [6], rejected: [0], ignored: [4] };
  const time = new Date(NOW).toISOString();
  const [{ recent }] = trafficIn({ header: { cluster_time: time }, circuits: [traffic(0.6, { series })], total: 1, incomplete: false, step_ms: 5_000 });
  const periods = [{ from: time, successes: 0, failures: 6, slow: 0, ignored: 4, rejected: 0 }];
  const history = callsIn({ from: time, to: time, step_ms: 60_000, periods, events: [], events_left_out: 0, gaps: [] });
  for (const calls of [recent, history]) assert.deepEqual(calls?.periods.map(({ succeeded, ignored }) => [succeeded, ignored]), [[0, 4]]);
});

/** The time some seconds before `NOW`. @param {number} seconds */
const earlier = (seconds) => new Date(NOW - 1_000 * seconds).toISOString();

/**
 * The traffic of 10 calls per second, of which those of some steps are rejected.
 * @param {(age: number) => boolean} isRejected The newest step has the age 0.
 */
function rejecting(isRejected) {
  const rejected = [...Array(60).keys()].map((step) => (isRejected(59 - step) ? 50 : 0));
  const series = { calls: rejected.map((count) => 50 - count), failures: rejected.map(() => 0), rejected };
  const rate = rejected.slice(-6).filter(Boolean).length * (10 / 6);
  const figures = traffic(0, { calls_per_second: 10 - rate, rejected_per_second: rate, series });
  return trafficIn({ header: { cluster_time: earlier(0) }, circuits: [figures], total: 1, incomplete: false, step_ms: 5_000 })[0];
}

test("the share of unsuccessful calls has the rejected ones, and begins with an incident or its end", () => {
  const share = (/** @type {object} */ status, /** @type {(age: number) => boolean} */ isRejected) => (
    shownFigures(circuit("a", status), rejecting(isRejected), NOW)?.unsuccessful
  );
  assert.equal(share({}, (age) => age % 2 === 0), 0.5);
  assert.equal(share({ condition: "down", incident: { started_at: earlier(9) } }, (age) => age < 2), 1);
  assert.equal(share({ condition: "down", incident: { started_at: earlier(900) } }, () => true), 1);
  assert.equal(share({ condition: "limited", shedding: {}, admitted_share: 0.25 }, (age) => age % 2 === 0), 0.75, "the node's share counts");
  const ended = (/** @type {number} */ seconds) => ({ last_incident: { started_at: earlier(900), ended_at: earlier(seconds) } });
  assert.equal(share(ended(9), (age) => age >= 2), 0);
  assert.equal(share(ended(1), () => true), undefined, "no call after the end is known yet");
});

test("an incident that has ended keeps its circuit near the top for an hour", () => {
  const model = new Model();
  for (const identifier of ["a", "b", "c", "d"]) model.set(circuit(identifier));
  model.set(circuit("e", { condition: "limited" }));
  const ended = (/** @type {number} */ seconds) => /** @type {any} */ ({ id: 1, started_at: earlier(9_000), ended_at: earlier(seconds) });
  model.remember({ name: { identifier: "b" }, incident: ended(3_700) });
  model.remember({ name: { identifier: "c" }, incident: ended(600) });
  model.apply(event("d", "circuit_closed", { revision: 2, incident: ended(43) }));
  // The status of a node has no last incident.
  model.set(circuit("d", { revision: 3 }));
  assert.deepEqual(model.select(ALL, NOW).circuits.map(({ name }) => name.identifier), ["e", "d", "c", "a", "b"]);
});

test("the chart shows when a circuit has shed calls", () => {
  const shedding = (/** @type {number} */ seconds) => /** @type {any} */ ({ since: earlier(seconds) });
  const events = [
    event("a", "configured", { time: earlier(250), subtype: "shedding_ended", shedding: shedding(400) }),
    event("a", "shedding_started", { time: earlier(200), subtype: "shedding_started", shedding: shedding(200) }),
    event("a", "failure", { time: earlier(180) }),
    event("a", "circuit_opened", { time: earlier(150), new_state: "open" }),
    event("a", "circuit_closed", { time: earlier(100), previous_state: "open", incident: { ended_at: earlier(100), shedding: shedding(200) } }),
  ];
  const found = stretches({ from: earlier(300), to: earlier(0), events, gaps: [] }, { state: "closed", shedding: shedding(20) });
  const ages = found.filter(({ state }) => state === "shedding").map(({ from, to }) => [from, to].map((time) => (NOW - time) / 1_000));
  assert.deepEqual(ages, [[300, 250], [200, 150], [20, 0]]);
});

test("reports of failures become one row, and push no other event out", () => {
  const events = new RecentEvents();
  const failure = (/** @type {number} */ revision) => event("a", "failure", { revision, count: 1, classes: { timeout: 1 } });
  for (let revision = 2; revision < 5_000; revision += 1) events.add(failure(revision));
  events.add(event("a", "circuit_opened", { revision: 5_000, cause: "probe", openings_in_a_row: 4 }));
  for (const revision of [5_002, 5_001, 5_002]) events.add(failure(revision));
  events.add(event("a", "registration", { revision: 1 }));
  assert.deepEqual(events.rows.map(happened), [
    "2 failed calls, timeout: 2",
    "Opened again, because a probe failed (opening 4 in a row)",
    "998 failed calls, timeout: 998",
    "Registered",
  ]);
});

test("events that repeat share a row, but not across a command or a long silence", () => {
  /** @param {number} age @param {string} session */
  const pause = (age, session) => [
    event("a", "failure", { time: earlier(age), count: 2 }),
    event("a", "reporter_suspect", { time: earlier(age), suspects: [session] }),
  ];
  const events = [
    ...[5_000, 4_990].flatMap((age) => pause(age, "01")),
    ...[90, 80, 70].flatMap((age) => pause(age, "01")),
    ...pause(60, "02"),
    event("a", "circuit_reset", { time: earlier(50), cause: "manual" }),
    ...pause(40, "01"),
  ].map((each, revision) => ({ ...each, revision }));
  const rows = repeats(events.toReversed());
  assert.deepEqual(rows.map(({ event, all }) => `${all.length} ${event.suspects ?? event.count ?? event.type}`), [
    "1 01", "1 2", "1 circuit_reset", "1 02", "4 8", "3 01", "1 01", "1 2", "1 01", "1 2",
  ]);
  assert.equal(rows[4].event.since, earlier(90));
  assert.equal(rows.flatMap(({ all }) => all).length, events.length);
});

test("an event names its suspended clients, and else a client with that session does", () => {
  const stored = [{ session: "01", service: "shop", host: "web-1" }, { session: "02" }];
  const clients = /** @type {any[]} */ ([{ sessions: ["01", "02"], service: "", host: "", address: "10.0.0.2" }]);
  const suspects = suspectsOf(event("a", "reporter_suspect", { suspects: ["01", "02", "03"], suspect_clients: stored }), clients);
  assert.deepEqual(suspects.map(suspectText), ["web-1 (shop)", "10.0.0.2", "session 03"]);
});

test("a time in a link needs its zone", () => {
  for (const text of ["2026-12-22T03:12:00Z", "2026-12-22t03:12z", "2026-12-22T12:12:00.000000+09:00", "2026-12-22 12:12:00 09:00", "2026-12-21T22:12:00-05:00"]) {
    assert.equal(parseTime(text), Date.UTC(2026, 11, 22, 3, 12), text);
  }
  for (const text of ["", "1", "yesterday", "2026-12-22", "2026-12-22T03:12:00", "2026-02-30T03:12:00Z", "2026-13-01T03:12:00Z", "2026-12-22T25:12:00Z"]) {
    assert.equal(parseTime(text), undefined, text);
  }
});

test("a problem that several nodes list appears once", () => {
  const problems = [{ kind: "webhook_failing", subject: "pager", message: "500" }, { kind: "backup_failing", subject: "", message: "full" }];
  const nodes = /** @type {any[]} */ ([{ node_id: 1, status: { problems } }, { node_id: 2, status: { problems } }, { node_id: 3 }, { node_id: 4, status: {} }]);
  const expected = ["Webhook pager fails", "Backups of node 1 fail", "Backups of node 2 fail", "Node 3 does not answer"];
  assert.deepEqual(problemsOf({ nodes, contact: "current" }).map(({ summary }) => summary), expected);
});

test("a leader without the others is no stalled cluster", () => {
  const nodes = /** @type {any[]} */ ([{ node_id: 1, status: { problems: [{ kind: "stalled", subject: "", message: "" }] } }]);
  const counts = /** @type {const} */ (["stalled", "no_majority", "cut_off"]).map((contact) => problemsOf({ nodes, contact }).length);
  assert.deepEqual(counts, [1, 0, 0]);
});

test("a value says who has set it, and what it hides", () => {
  const applies = { value: "20", layer: "hand", level: "circuit" };
  const hides = [
    { value: "3", layer: "code", level: "circuit", owner: "checkout" },
    { value: "10", layer: "file", level: "profile", profile: "http", owner: "shop" },
  ];
  assert.equal(
    originText([{ option: "max_attempts", applies, hides }], "max_attempts"),
    "this circuit, by hand; hides 3 (this circuit, code of checkout), 10 (profile http, file of shop)",
  );
  const change = { before: { max_attempts: 3 }, after: { max_attempts: 7 } };
  const event = { layer_change: { layer: "code", owner: "checkout", removed: false, change } };
  assert.equal(eventChangeText(event), "code of checkout: max_attempts from 3 to 7");
});

test("a form sets by hand only what the user has changed", () => {
  const own = ["max_attempts", "expiry"];
  const form = new FormData();
  form.set("max_attempts", "3");
  form.set("expiry", "20s");
  const shown = { max_attempts: 3, expiry: { ms: 10_000 }, own };
  assert.deepEqual(changesIn(form, own, shown), { policy: { expiry: { ms: 20_000 } }, clear: [] });
});

test("the admitted share is the measured one, and the limit is beside it", () => {
  const shedding = { share: 0.0001, cause: "overload", reason: "the dependency is overloaded", since: "2026-01-01T00:00:00Z" };
  const [queue, quota] = [{ total: 11.6, rate: 0 }, { total: 0.2, rate: 4.52 }];
  const limited = (more = {}) => circuit("a", { condition: "limited", shedding, admitted_share: 0.45, ...more });
  assert.equal(detail(limited(), NOW), "admits 45 %, overload");
  assert.equal(detail(limited({ admitted_share: undefined }), NOW), "admits some, overload");
  assert.equal(detail(limited({ limit: queue }), NOW), "admits 45 %, limit 12");
  assert.equal(detail(limited({ limit: quota }), NOW), "admits 45 %, 4.5/s each");
  assert.equal(detail(limited({ limit: quota, shedding: { ...shedding, cause: "outage" } }), NOW), "admits 45 %, outage");
  assert.equal(detail(limited({ shedding: undefined }), NOW), "admits 45 %, ramp");
  assert.match(meaning(limited({ limit: queue }), NOW), /^45 % of the calls pass.*overloaded\. The fleet may run about 12 calls at a time\.$/);
  assert.match(meaning(limited({ limit: quota }), NOW), /overloaded\. Each replica may begin 4\.5 calls per second\.$/);
  assert.equal(happened(event("a", "shedding_started", { subtype: "shedding_started", shedding })), "Began to shed calls because of an overload");
});

test("silence is no recovery", () => {
  const texts = (/** @type {string} */ condition) => {
    const lifted = circuit("a", { condition, shedding: { share: 1, cause: "outage" } });
    return `${detail(lifted, NOW)}. ${meaning(lifted, NOW)}`;
  };
  assert.match(texts("down"), /^no success since the outage\. No call has succeeded/);
  assert.match(texts("limited"), /^recovers from an outage\. All calls pass again/);
});

test("the list follows a ramp and a suspension of most replicas", () => {
  const model = new Model();
  model.set(circuit("a"));
  const apply = (/** @type {object} */ more) => [model.apply(event("a", "configured", more)), model.get({ identifier: "a" })?.condition];
  assert.deepEqual(apply({ revision: 2, subtype: "condition_updated", condition: "limited" }), [false, "limited"]);
  assert.deepEqual(apply({ revision: 3, subtype: "condition_updated", condition: "healthy" }), [false, "healthy"]);
  const incident = { id: 4, rule: "suspension" };
  assert.deepEqual(apply({ revision: 4, subtype: "suspension_started", incident }), [false, "failing"]);
  // Only a node knows whether calls still fail.
  assert.deepEqual(apply({ revision: 5, subtype: "suspension_ended", incident: { ...incident, ended_at: earlier(0) } }), [true, "failing"]);
  assert.equal(model.get({ identifier: "a" })?.incident, undefined);
});

test("each stop and each limit counts once", () => {
  const shed = (/** @type {string} */ since, /** @type {string} */ cause, more = {}) => event("a", "configured", { shedding: { since, cause }, ...more });
  const events = [shed("1", "overload"), shed("1", "outage"), shed("1", "outage"), shed("2", "outage", { shadow: {} }), shed("3", "outage")];
  assert.equal(interventions(events), "stopped 2 times, limited 1 time");
  assert.equal(interventions([], { shedding: events[1].shedding }), "stopped 1 time, limited 0 times");
  assert.equal(interventions([event("a", "circuit_opened", {})]), "opened 1 time");
});

test("a stop for an outage names no limit, also while it recovers", () => {
  const limit = { total: 1, rate: 0.3 };
  for (const [condition, cause] of [["down", "outage"], ["limited", "outage"], ["down", "overload"]]) {
    const stopped = circuit("a", { condition, limit, admitted_share: 0.02, shedding: { share: 0.01, cause, reason: "it fails", capacity: 7 } });
    assert.doesNotMatch(`${detail(stopped, NOW)} ${meaning(stopped, NOW)}`, /0\.3|limit|a second/, `${condition} ${cause}`);
  }
});

test("an open circuit counts down to its probe, and not beyond", () => {
  const text = (/** @type {number} */ ms) => detail(circuit("a", { state: "open", expires_at: new Date(NOW + ms).toISOString() }), NOW);
  assert.deepEqual([text(10_000), text(-3_000)], ["next probe in 10 s", "next probe is due"]);
});

test("rates and shares agree in a stop", () => {
  const stopped = circuit("a", { condition: "down", shedding: { share: 0.01, cause: "outage" }, admitted_share: 0.007138934651290499 });
  for (let made = 0.1; made < 2; made += 0.07) {
    const calls = traffic(1, { calls_per_second: made, rejected_per_second: 63 });
    const figures = shownFigures(stopped, calls, NOW);
    assert.equal(figures?.unsuccessful, 1);
    assert.ok(shownRates(calls, figures).made < 0.5);
  }
});

/**
 * The traffic of a circuit whose newest steps of 5 seconds have these calls. The last one is over.
 * @param {number[]} calls
 * @param {[number, number][]} stalls In seconds from the start of the first step.
 */
function stalledTraffic(calls, stalls) {
  const time = (/** @type {number} */ seconds) => new Date(1_000_000 + 1_000 * seconds).toISOString();
  const none = [...calls, 0].map(() => 0);
  const entry = traffic(0, { calls_per_second: 99, series: { calls: [...calls, 0], failures: none, rejected: none } });
  const header = { cluster_time: time(5 * calls.length) };
  return trafficIn({ header, circuits: [entry], total: 1, incomplete: false, step_ms: 5_000, stalls: stalls.map(([from, to]) => ({ from: time(from), to: time(to) })) })[0];
}

test("a stall is neither a time without calls nor a peak", () => {
  /** The start, the end and the rate of each bar, and the times of each mark. @type {(...all: Parameters<typeof stalledTraffic>) => number[][][]} */
  const drawn = (calls, stalls) => {
    const { bars, marks } = drawing(stalledTraffic(calls, stalls).recent ?? assert.fail("it has a series"));
    const times = (/** @type {{ from: number, to: number }} */ { from, to }) => [from / 1_000 - 1_000, to / 1_000 - 1_000];
    return [bars.map((bar) => [...times(bar), (1_000 * bar.succeeded) / (bar.to - bar.from)]), marks.map(times)];
  };
  const calls = [50, 20, 0, 130, 50];
  assert.deepEqual(drawn(calls, [[7, 16]]), [[[0, 5, 10], [5, 20, 10], [20, 25, 10]], [[7, 16]]]);
  assert.deepEqual(drawn(calls, [[9, 16], [7, 12]]), drawn(calls, [[7, 16]]), "stalls can overlap");
  assert.deepEqual(drawn(calls, []), [[[0, 5, 10], [5, 10, 4], [15, 20, 26], [20, 25, 10]], []], "a batch job has real peaks");
  assert.deepEqual(drawn([50, 20, 0, 0, 180], [[7, 13]])[0], [[0, 5, 10], [5, 25, 10]], "clients can return late");
  assert.deepEqual(drawn([50, 20, 0, 0, 30, 50], [[7, 22]]), [[[0, 5, 10], [25, 30, 10]], [[5, 25]]], "the node leaves out a long stall");
  assert.deepEqual(drawn([50, 20, 0], [[7, 15]]), [[[0, 5, 10], [5, 10, 4]], [[7, 15]]], "the stall lasts");

  assert.equal(Math.round(stalledTraffic([50, 50, 20, 0, 0, 0], [[12, 30]]).calls_per_second), 10, "the rate leaves the stall out");
  assert.equal(stalledTraffic([50, 0, 0, 0, 0, 0, 0, 900], [[5, 36]]).lacksRates, true);
  assert.equal(stalledTraffic(calls, []).calls_per_second, 99);
});

test("a refusal about no field of the form stays as it is", () => {
  const labelOf = (/** @type {string} */ name) => (name === "window" ? "Window" : undefined);
  assert.equal(reworded("policy.window is 1 calls, must be 2 ..= 100000 calls", labelOf), "Window: it is 1 calls, but must be from 2 to 100000 calls.");
  for (const text of ["policy.ramp_min is 2, must be more than 0, and at most 1", "This node does not answer."]) assert.equal(reworded(text, labelOf), text);
});

test("the scopes of a token are names or prefixes", () => {
  const sees = (/** @type {string[]} */ ...scopes) => [undefined, "shop", "shop-eu", "a*"].map((scope) => Number(maySee({ name: "t", role: "observe", scopes }, { scope, identifier: "x" }))).join("");
  assert.deepEqual([sees(), sees("shop"), sees("shop-*", ""), sees("*"), sees("a\\*")], ["1111", "0100", "1010", "0111", "0001"]);
});

test("a change of kept settings is no change of a registered circuit", () => {
  assert.equal(happened(event("a", "settings_changed", { subtype: "settings_changed" })), "The kept settings were changed");
});
