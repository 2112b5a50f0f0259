// `promtool test rules` with two clusters in one Prometheus, and with a node that is out of date.

import assert from "node:assert/strict";
import { test } from "node:test";

import { testRules } from "./promtool.js";

/**
 * The series of a cluster. A key is a node's number and a metric. A value is a constant, or a row
 * of values for promtool, one for each minute.
 * @typedef {Record<string, number | string>} Series
 */

/** When the alerts are checked, in minutes. */
const TIME = 65;

/** @type {Series} */
const HEALTHY = Object.fromEntries([1, 2].flatMap((node) => Object.entries({
  "up": 1,
  "circuits_up": 1,
  "brama_ready": 1,
  "brama_raft_is_leader": node === 1 ? 1 : 0,
  "brama_raft_has_quorum": 1,
  "brama_circuit_metrics_omitted": 0,
  "brama_subscribers": 0,
  'brama_node_limit{limit="subscribers"}': 100,
}).map(([metric, value]) => [`${node} ${metric}`, value])));

const INCIDENT = 'brama_circuit_incident_start_timestamp_seconds{circuit="pay"}';
const FORCED = 'brama_circuit_mode{circuit="pay",mode="forced_open"}';
const FAILURES = 'brama_circuit_calls_total{circuit="pay",outcome="failure"}';
const SUCCESSES = 'brama_circuit_calls_total{circuit="pay",outcome="success"}';
const LIMIT = 'brama_cluster_limit{limit="circuits"}';

/** Metrics that end after 30 minutes. @param {RegExp} keys @returns {Series} */
const ending = (keys) => Object.fromEntries(Object.keys(HEALTHY).filter((key) => keys.test(key)).map((key) => [key, `${HEALTHY[key]}x30 stale`]));

/** @param {number} fast @param {number} late Timers in a minute. @returns {Series} */
const timers = (fast, late) => ({
  '1 brama_timer_lateness_seconds_bucket{le="0.01"}': `0+${fast}x${TIME}`,
  '1 brama_timer_lateness_seconds_bucket{le="1"}': `0+${fast + late}x${TIME}`,
  '1 brama_timer_lateness_seconds_bucket{le="+Inf"}': `0+${fast + late}x${TIME}`,
});

/**
 * An alert, its cause in production, and what must neither hide it nor cause it in staging.
 * @type {[string, Series, Series?][]}
 */
const CAUSES = [
  ["BramaCircuitOpen", { [`1 ${INCIDENT}`]: 0 }, { [`1 ${FORCED}`]: 1, [`1 ${INCIDENT}`]: 0 }],
  ["BramaCircuitOpen", { [`2 ${INCIDENT}`]: 0, "1 brama_raft_has_quorum": 0, "2 brama_raft_has_quorum": 0 }],
  ["BramaCircuitFailing", { [`1 ${FAILURES}`]: `0+30x${TIME}` }, { [`1 ${INCIDENT}`]: 0, [`1 ${SUCCESSES}`]: `0+9000x${TIME}` }],
  ["BramaCircuitForced", { [`1 ${FORCED}`]: 1 }],
  ["BramaCircuitMetricsIncomplete", { "1 brama_circuit_metrics_omitted": 7, "2 brama_circuit_metrics_omitted": 7 }],
  ["BramaCircuitMetricsIncomplete", { ...ending(/omitted/), "1 circuits_up": "1x30 0x40", "2 circuits_up": "1x30 0x40" }],
  ["BramaNoLeader", { "1 brama_raft_is_leader": 0 }],
  ["BramaNoLeader", { "1 brama_raft_has_quorum": 0 }],
  ["BramaNoLeader", { ...ending(/brama_/), "1 up": "1x30 0x40", "2 up": "1x30 0x40" }],
  ["BramaNodeNotReady", { ...ending(/2 brama_/), "2 up": "1x30 0x40" }],
  ["BramaPeerBehind", { '1 brama_raft_peer_silence_seconds{peer="3"}': 90 }],
  ["BramaTimersLate", timers(0, 10), timers(100_000, 0)],
  ["BramaTimersStuck", { "1 brama_timer_overdue_seconds": 9 }],
  ["BramaNearLimit", { '1 brama_circuits{state="closed"}': 95, [`1 ${LIMIT}`]: 100 }, { '1 brama_circuits{state="closed"}': 500, [`1 ${LIMIT}`]: 1000 }],
  ["BramaNearLimit", { "1 brama_subscribers": 95 }],
  ["BramaDescriptors", { "1 process_open_fds": 95, "1 process_max_fds": 100 }],
  ["BramaSecurityWarning", { "1 brama_security_warnings": 1, "1 brama_certificate_warning_time_seconds": 90_000_000 }],
  ["BramaWebhookFailing", { '1 brama_webhooks{state="failing"}': 1 }],
  ["BramaWebhookMissed", { "1 brama_webhook_missed_total": `0+1x${TIME}` }],
];

/**
 * @param {string} label It tells the clusters apart.
 * @param {string} cluster
 * @param {Series} changes
 */
function seriesOf(label, cluster, changes) {
  return Object.entries({ ...HEALTHY, ...changes }).map(([key, value]) => {
    const [, node, metric, own = ""] = /^(\d) (\w+)(?:\{(.*)\})?$/.exec(key) ?? assert.fail(key);
    const job = /^(brama_circuit_|circuits_up)/.test(metric) ? "brama-circuits" : "brama";
    // The pods of two namespaces have the same names.
    const target = label === "job" ? `job="${job}-${cluster}",instance="${cluster}-${node}"` : `job="${job}",${label}="${cluster}",instance="brama-${node}"`;
    return { series: `${metric.replace("circuits_up", "up")}{${target},${own}}`, values: typeof value === "number" ? `${value}x${TIME}` : value };
  });
}

/**
 * A test in which this expression has exactly one series.
 * @param {string} name
 * @param {object[]} series
 * @param {string} expr
 */
function expectOne(name, series, expr) {
  const check = { expr: `count(${expr})`, eval_time: `${TIME}m`, exp_samples: [{ labels: "{}", value: 1 }] };
  return { name, interval: "1m", input_series: series, promql_expr_test: [check] };
}

/** @param {string} matchers */
const firing = (matchers) => `ALERTS{alertstate="firing",${matchers}}`;

for (const label of ["job", "cluster", "namespace"]) {
  test(`each cluster has its own alerts if they differ in the label ${label}`, (t) => testRules(t, CAUSES.map(([alert, cause, other = {}], i) => {
    const series = [...seriesOf(label, "production", cause), ...seriesOf(label, "staging", other)];
    const [own, others] = ["=~", "!~"].map((operator) => firing(`alertname="${alert}",${label}${operator}".*production"`));
    return expectOne(`${i}: ${alert}`, series, `${own} unless on () ${others}`);
  })));
}

test("a cluster whose targets vanish has no leader, unlike one that gets another label", (t) => {
  const [staging, gone] = [seriesOf("cluster", "staging", {}), ending(/./)];
  const later = Object.fromEntries(Object.entries(HEALTHY).map(([key, value]) => [key, `_x31 ${value}x40`]));
  return testRules(t, [
    expectOne("vanished", [...staging, ...seriesOf("job", "production", gone)], firing('alertname="BramaNoLeader"')),
    expectOne("nothing", [], firing('alertname="BramaNoLeader"')),
    expectOne("renamed", [...seriesOf("cluster", "old", gone), ...seriesOf("cluster", "new", later)], "absent(ALERTS)"),
  ]);
});

test("a node that is out of date neither hides an alert nor causes one", (t) => {
  /** @type {Series} */
  const old = {
    [`2 ${FORCED}`]: 1,
    [`2 ${INCIDENT.replace("pay", "recovered")}`]: 0,
    "2 brama_security_warnings": 1,
    "2 brama_certificate_warning_time_seconds": 90_000_000,
    "2 brama_timer_overdue_seconds": 600,
    '2 brama_webhooks{state="failing"}': 1,
    '2 brama_raft_peer_silence_seconds{peer="1"}': 600,
  };
  /** @type {Series[]} */
  const reasons = [{ "2 brama_raft_has_quorum": 0 }, { "2 brama_raft_is_behind": 1 }];
  /** @type {[string, Series][]} */
  const causes = [["BramaCircuitOpen", { [`1 ${INCIDENT}`]: 0 }], ["BramaCircuitFailing", { [`1 ${FAILURES}`]: `0+30x${TIME}` }]];
  return testRules(t, reasons.flatMap((reason) => causes.map(([alert, cause]) => {
    const series = seriesOf("cluster", "production", { ...old, ...reason, ...cause });
    return expectOne(`${Object.keys(reason)}: ${alert}`, series, `${firing(`alertname="${alert}"`)} unless on () ALERTS{alertname!="${alert}"}`);
  })));
});
