// The queries of the Grafana dashboard in promtool, with one scrape a minute.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { testRules } from "./promtool.js";

/** @typedef {{ title: string, targets?: { expr: string, interval?: string }[] }} Panel */

/** @type {{ panels: Panel[], templating: { list: { name: string, current: { value?: string } }[] } }} */
const { panels, templating } = JSON.parse(readFileSync(new URL("../../../config/grafana/brama.json", import.meta.url), "utf8"));

// Grafana makes `$__rate_interval` four times the `interval` of a query, which is 15 s by default.
test("each rate covers four minutes, unless the user chooses less", () => {
  assert.equal(templating.list.find(({ name }) => name === "scrape_interval")?.current.value, "1m");
  for (const { expr, interval } of panels.flatMap(({ targets = [] }) => targets)) {
    for (const [, range] of expr.matchAll(/\[(.*?)\]/g)) {
      assert.ok(range === "1h" || (range === "$__rate_interval" && interval === "$scrape_interval"), expr);
    }
  }
});

test("the panels of circuits show the condition and the measured share, and filter by the condition", async (t) => {
  /** The condition of each circuit, and its made and rejected calls in a minute. @type {[string, string, number, number][]} */
  const circuits = [["pay", "down", 60, 900], ["search", "limited", 480, 480], ["mail", "healthy", 120, 0], ["old", "", 240, 0]];
  // The scrapes are half a minute before the queries.
  const values = (/** @type {(minute: number) => number} */ value) => Array.from({ length: 10 }, (_, minute) => `_ ${value(minute)}`).join(" ");
  const series = circuits.flatMap(([name, condition, made, rejected]) => {
    const labels = `job="brama-circuits",circuit="${name}"`;
    return [
      { series: `brama_circuit_calls_total{${labels},outcome="success"}`, values: values((minute) => made * minute) },
      { series: `brama_circuit_calls_total{${labels},outcome="rejected"}`, values: values((minute) => rejected * minute) },
      // The filter must not hide a circuit whose condition is missing from a scrape.
      ...(condition ? [{ series: `brama_circuit_condition{${labels},condition="${condition}"}`, values: values(() => 1) }] : []),
    ];
  });
  /** @param {string} title @param {string} conditions @param {Record<string, number>} expected */
  const shows = (title, conditions, expected) => {
    const query = panels.find((panel) => panel.title === title)?.targets?.[0].expr ?? assert.fail(title);
    const expr = query.replaceAll("$circuits_job", "brama-circuits").replaceAll(/\$(scope|circuit)\b/g, ".*")
      .replaceAll("$condition", conditions).replaceAll("$__rate_interval", "4m");
    const samples = Object.entries(expected).map(([name, value]) => ({ labels: `{circuit="${name}"}`, value }));
    return { expr: `round(100 * (${expr}))`, eval_time: "10m", exp_samples: samples };
  };
  const checks = [
    shows("Conditions", ".*", { pay: 400, search: 300 }),
    shows("Conditions", "(limited|healthy)", { search: 300 }),
    shows("Admitted share", ".*", { pay: 6, search: 50 }),
    shows("Admitted share", "down", { pay: 6 }),
    shows("Calls", ".*", { pay: 100, search: 800, mail: 200, old: 400 }),
    shows("Rejected calls", "limited", { search: 800 }),
    shows("Unsuccessful share", "down", { pay: 94 }),
  ];
  await testRules(t, [{ interval: "30s", input_series: series, promql_expr_test: checks }]);
});
