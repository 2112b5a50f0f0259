/** Settings, options, and the texts of failures. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { inspect } from "node:util";

import { Settings } from "../src/base/settings.js";
import { CircuitBreaker, Client, type Policy } from "../src/index.js";
import { describeError } from "../src/outcome/failure.js";
import { reasonOf } from "../src/outcome/reason.js";
import { parseRetryAfter } from "../src/outcome/retry-after.js";
import { HOST } from "./support.js";

const endpoints = `${HOST}:1`;

// A client connects at the first use of a circuit, so none of these does.
test("invalid settings are refused at the start", () => {
  const cases: [object, RegExp][] = [
    [{}, /BRAMA_ENDPOINTS/],
    [{ endpoints: " , " }, /no endpoints/],
    [{ endpoints: "localhost" }, /host:port/],
    [{ endpoints: "localhost:65536" }, /host:port/],
    [{ endpoints: "http://localhost:1/path" }, /host:port/],
    [{ endpoints, endpoint: "" }, /no option endpoint/],
    [{ endpoints, timeout: NaN }, /timeout must be/],
    [{ endpoints, timeout: "3000" }, /not the text "3000"/],
    [{ endpoints, reasons: "none" }, /text or type/],
    [{ endpoints, onCall: true }, /onCall must be a function/],
    [{ endpoints, onUnreachable: "ignore" }, /onUnreachable/],
    [{ endpoints: "node.invalid:1", token: "secret" }, /encrypted/],
    [{ endpoints, token: "two\nlines" }, /one line/],
    [{ endpoints, tokenFile: `${__filename}.missing` }, /cannot read/],
    [{ endpoints, ca: __filename }, /PEM/],
    [{ endpoints, cert: __filename }, /encrypted/],
  ];
  for (const [options, message] of cases) {
    assert.throws(() => new Client(options), { name: "ConfigError", message });
  }
});

test("settings come from the environment", (t) => {
  const variables = {
    BRAMA_ENDPOINTS: `[::1]:7401, https://localhost, ${endpoints}, ${endpoints}`,
    BRAMA_TIMEOUT: "1.5s 20ms",
    BRAMA_TOKEN: "secret",
    BRAMA_STREAM: "0",
  };
  Object.assign(process.env, variables);
  t.after(() => Object.keys(variables).map((name) => Reflect.deleteProperty(process.env, name)));
  const settings = new Settings({}, true);
  const labels = settings.endpoints.map((endpoint) => endpoint.label);
  assert.deepEqual(labels, ["[::1]:7401", "localhost:443", endpoints]);
  assert.deepEqual([settings.timeout, settings.stream, settings.readToken()], [1520, false, "secret"]);
  assert.doesNotMatch(inspect(settings, { depth: null }), /secret/);
  process.env.BRAMA_TIMEOUT = "5";
  assert.throws(() => new Client(), /BRAMA_TIMEOUT/);
});

test("invalid names, policies and options are refused", () => {
  const client = new Client({ standalone: true });
  for (const name of ["", "a\n", "\ud800", "ż".repeat(128), undefined as unknown as string]) {
    assert.throws(() => new CircuitBreaker(String, { client, name }), /name of a circuit/);
  }
  const policies = [
    ...[{ max_attempts: 3 }, { maxAttempts: 0 }, { maxAttempts: 1.5 }, { expiry: "5s" }, { rampMin: 10 }],
    ...[{ window: 1000, windowCalls: 10 }, { slowAsFailure: 1 }, { classes: { 404: "skip" } }],
  ];
  for (const policy of policies as Policy[]) {
    assert.throws(() => client.circuit("pay", { policy }), { name: "ConfigError" }, JSON.stringify(policy));
  }
  assert.throws(() => client.circuit("pay", { metadata: { team: "x".repeat(1025) } }), /metadata/);
  const options = { client, name: "pay", cache: true };
  assert.throws(() => new CircuitBreaker(String, options), /no option cache/);
});

test("secrets are removed, and other text stays", () => {
  const file = join(__dirname, "../../../../tests/conformance/reasons.json");
  const vectors = JSON.parse(readFileSync(file, "utf8")) as { text: string; reason: string }[];
  assert(vectors.length > 50);
  for (const { text, reason } of vectors) assert.equal(reasonOf(text), reason, text);
  assert.equal(reasonOf(`x ${"y".repeat(3000)}`), "x");
});

test("an error gives the reason, the class and the time to retry", () => {
  const refused = Object.assign(new Error("connect failed"), { code: "ECONNREFUSED" });
  const described = (error: unknown): object => {
    const { reason, errorClass, retryAfter } = describeError(error);
    return { reason, errorClass, retryAfter };
  };
  assert.deepEqual(described(new TypeError("fetch failed", { cause: refused })), {
    reason: "TypeError: fetch failed: connect failed",
    errorClass: "ECONNREFUSED",
    retryAfter: undefined,
  });
  const busy = described({ message: "busy", response: { status: 429, headers: { "retry-after": "2" } } });
  assert.deepEqual(busy, { reason: "HTTP status 429", errorClass: "429", retryAfter: 2000 });
  assert.equal(describeError("a🐢".repeat(300)).reason, `${"a🐢".repeat(204)}a`);
  assert((parseRetryAfter(new Date(Date.now() + 3_600_000).toUTCString()) ?? 0) > 3_000_000);
});

test("a failure keeps only the start of a large text", () => {
  const failure = describeError(new Error(`\n token=SECRET ${"x ".repeat(100_000)}`));
  assert(JSON.stringify(failure).length < 3000);
  assert.match(failure.reason, /^Error: token=\*\*\* (x ){500}/);
});
