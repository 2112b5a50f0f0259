// `promtool test rules` with circuits that open and close in many rhythms. Each gets at most one
// alert, which begins once and ends once.

import { test } from "node:test";

import { testRules } from "./promtool.js";

/** All times are seconds. The trouble lasts from `BEGIN` to `END`, and no alert is left at `LAST`. */
const [STEP, BEGIN, END, LAST] = [15, 300, 2_100, 2_490];
const CALLS_PER_SECOND = 10;

/**
 * @typedef Rhythm
 * @property {number} open The length of each incident.
 * @property {number} closed The time between two of them.
 * @property {(time: number) => number} [failing] The share of failed calls in that time; else a half.
 * @property {string} [alert] The alert that fires.
 * @property {number} [within] It fires at most so long after `BEGIN`.
 */

/** @type {Record<string, Rhythm>} */
const CIRCUITS = {
  "flaps": { open: 30, closed: 15, alert: "BramaCircuitOpen", within: 120 },
  "flaps fast": { open: 10, closed: 1, alert: "BramaCircuitOpen", within: 60 },
  "flaps between most scrapes": { open: 2, closed: 5, alert: "BramaCircuitOpen", within: 300 },
  "flaps with long pauses": { open: 20, closed: 200, alert: "BramaCircuitOpen", within: 480 },
  "flaps and is healthy between": { open: 20, closed: 70, failing: () => 0, alert: "BramaCircuitOpen", within: 210 },
  "has long incidents": { open: 120, closed: 240, alert: "BramaCircuitOpen", within: 60 },
  "stays open": { open: END, closed: 0, alert: "BramaCircuitOpen", within: 60 },
  "is closed at each scrape": { open: 10, closed: 5, alert: "BramaCircuitFailing", within: 240 },
  "fails and seldom opens": { open: 20, closed: 500, alert: "BramaCircuitFailing", within: 360 },
  "fails around the threshold": { open: 0, closed: END, failing: (time) => (time % 720 < 360 ? 0.07 : 0.14), alert: "BramaCircuitFailing", within: 480 },
  "opens once for a moment": { open: 20, closed: END, failing: () => 0 },
};

/**
 * @param {[string, Rhythm]} circuit
 * @param {(step: number) => boolean} [isScraped]
 */
function seriesOf([name, { open, closed, failing = () => 0.5 }], isScraped = () => true) {
  const totals = { success: 0, failure: 0, rejected: 0 };
  /** @type {{ start: number | "stale", success: number, failure: number, rejected: number }[]} */
  const scrapes = [];
  for (let time = 0; time <= LAST; time += 1) {
    // The first incident begins just after a scrape.
    const [hasTrouble, phase] = [time > BEGIN && time < END, (time - BEGIN - 1) % (open + closed)];
    const isOpen = hasTrouble && phase < open;
    const failed = hasTrouble ? CALLS_PER_SECOND * failing(time) : 0;
    if (isOpen) totals.rejected += CALLS_PER_SECOND;
    else [totals.failure, totals.success] = [totals.failure + failed, totals.success + CALLS_PER_SECOND - failed];
    if (time % STEP === 0) scrapes.push({ start: isOpen ? time - phase : "stale", ...totals });
  }
  const values = (/** @type {string} */ key) => scrapes.map((scrape, step) => (isScraped(step) ? Reflect.get(scrape, key) : "_")).join(" ");
  return [
    { series: `brama_circuit_incident_start_timestamp_seconds{circuit="${name}"}`, values: values("start") },
    ...Object.keys(totals).map((outcome) => ({ series: `brama_circuit_calls_total{circuit="${name}",outcome="${outcome}"}`, values: values(outcome) })),
  ];
}

/**
 * @param {[string, Rhythm]} circuit
 * @param {number} [last] No alert is left then.
 */
function checksOf([name, { alert, within = 0 }], last = LAST) {
  const firing = `ALERTS{circuit="${name}",alertstate="firing"}`;
  /** @param {string} expr @param {number} time @param {number} [value] */
  const is = (expr, time, value) => ({ expr, eval_time: `${time}s`, exp_samples: value === undefined ? [] : [{ labels: `{alertname="${alert}"}`, value }] });
  const ever = `group by (alertname) (count_over_time(${firing}[1h]))`;
  if (!alert) return [is(ever, last)];
  const changes = `changes((count(${firing}) or vector(0))[${last}s:${STEP}s])`;
  return [
    is(ever, last, 1),
    is(`count by (alertname) (${firing})`, BEGIN + within, 1),
    is(`count by (alertname) (${firing})`, END - 120, 1),
    { expr: `${changes} != 2 or ${firing}`, eval_time: `${last}s`, exp_samples: [] },
  ];
}

test("a circuit that flaps has one alert, which does not flap", async (t) => {
  const circuits = Object.entries(CIRCUITS);
  /** @param {string} circuit @param {string} text */
  const open = (circuit, text) => ({ exp_labels: { severity: "critical", circuit }, exp_annotations: { summary: `Circuit ${circuit} ${text}` } });
  const summaries = {
    interval: `${STEP}s`,
    input_series: circuits.filter(([name]) => ["flaps", "stays open"].includes(name)).flatMap((circuit) => seriesOf(circuit)),
    alert_rule_test: [
      { alertname: "BramaCircuitOpen", eval_time: "600s", exp_alerts: [open("flaps", "opens again and again"), open("stays open", "has been open for 4m 59s")] },
      { alertname: "BramaCircuitOpen", eval_time: `${END + 60}s`, exp_alerts: [open("flaps", "opens again and again"), open("stays open", "was open within the last 5 minutes")] },
    ],
  };
  const all = { interval: `${STEP}s`, input_series: circuits.flatMap((circuit) => seriesOf(circuit)), promql_expr_test: circuits.flatMap((circuit) => checksOf(circuit)) };
  await testRules(t, [all, summaries], `${STEP}s`);
});

test("the alerts of circuits work with Prometheus' default interval of a minute", async (t) => {
  /** @type {[string, Rhythm][]} */
  const circuits = Object.entries({
    "flaps": { ...CIRCUITS.flaps, within: 300 },
    "has long incidents": { ...CIRCUITS["has long incidents"], within: 120 },
    "stays open": { ...CIRCUITS["stays open"], within: 120 },
    "fails a third of its calls": { open: 0, closed: END, failing: () => 0.33, alert: "BramaCircuitFailing", within: 300 },
    "fails for a moment": { open: 0, closed: END, failing: (/** @type {number} */ time) => (time < BEGIN + 40 ? 1 : 0) },
    "opens once for a moment": CIRCUITS["opens once for a moment"],
  });
  // A real scrape is never at the instant of an evaluation, so a range of a minute has one sample.
  const series = circuits.flatMap((circuit) => seriesOf(circuit, (step) => step % 4 === 1));
  await testRules(t, [{ interval: `${STEP}s`, input_series: series, promql_expr_test: circuits.flatMap((circuit) => checksOf(circuit, LAST + 90)) }], "1m");
});
