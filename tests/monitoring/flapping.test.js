// `promtool test rules` with circuits that open and close in many rhythms. Each gets at most one
// alert, which begins once and ends once.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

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

/** @param {[string, Rhythm]} circuit */
function seriesOf([name, { open, closed, failing = () => 0.5 }]) {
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
  const values = (/** @type {string} */ key) => scrapes.map((scrape) => Reflect.get(scrape, key)).join(" ");
  return [
    { series: `brama_circuit_incident_start_timestamp_seconds{circuit="${name}"}`, values: values("start") },
    ...Object.keys(totals).map((outcome) => ({ series: `brama_circuit_calls_total{circuit="${name}",outcome="${outcome}"}`, values: values(outcome) })),
  ];
}

/** @param {[string, Rhythm]} circuit */
function checksOf([name, { alert, within = 0 }]) {
  const firing = `ALERTS{circuit="${name}",alertstate="firing"}`;
  /** @param {string} expr @param {number} time @param {number} [value] */
  const is = (expr, time, value) => ({ expr, eval_time: `${time}s`, exp_samples: value === undefined ? [] : [{ labels: `{alertname="${alert}"}`, value }] });
  const ever = `group by (alertname) (count_over_time(${firing}[1h]))`;
  if (!alert) return [is(ever, LAST)];
  const changes = `changes((count(${firing}) or vector(0))[${LAST}s:${STEP}s])`;
  return [
    is(ever, LAST, 1),
    is(`count by (alertname) (${firing})`, BEGIN + within, 1),
    is(`count by (alertname) (${firing})`, END - 120, 1),
    { expr: `${changes} != 2 or ${firing}`, eval_time: `${LAST}s`, exp_samples: [] },
  ];
}

test("a circuit that flaps has one alert, which does not flap", async (t) => {
  const folder = await mkdtemp(join(tmpdir(), "brama-flapping-"));
  t.after(() => rm(folder, { recursive: true }));
  const circuits = Object.entries(CIRCUITS);
  /** @param {string} circuit @param {string} text */
  const open = (circuit, text) => ({ exp_labels: { severity: "critical", circuit }, exp_annotations: { summary: `Circuit ${circuit} ${text}` } });
  const summaries = {
    interval: `${STEP}s`,
    input_series: circuits.filter(([name]) => ["flaps", "stays open"].includes(name)).flatMap(seriesOf),
    alert_rule_test: [
      { alertname: "BramaCircuitOpen", eval_time: "600s", exp_alerts: [open("flaps", "opens again and again"), open("stays open", "has been open for 4m 59s")] },
      { alertname: "BramaCircuitOpen", eval_time: `${END + 60}s`, exp_alerts: [open("flaps", "opens again and again"), open("stays open", "was open within the last 5 minutes")] },
    ],
  };
  const rules = {
    rule_files: [fileURLToPath(new URL("../../config/prometheus/alerts.yml", import.meta.url))],
    evaluation_interval: `${STEP}s`,
    tests: [{ interval: `${STEP}s`, input_series: circuits.flatMap(seriesOf), promql_expr_test: circuits.flatMap(checksOf) }, summaries],
  };
  // JSON is YAML.
  await writeFile(join(folder, "tests.yml"), JSON.stringify(rules));
  const { status, stdout, stderr } = spawnSync("promtool", ["test", "rules", join(folder, "tests.yml")], { encoding: "utf8" });
  assert.equal(status, 0, stdout + stderr);
});
