/** The search for facts follows the vectors that all clients share. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

import { RejectedError } from "../src/index.js";
import { GRPC_CODES } from "../src/outcome/error-source.js";
import { findingsOf } from "../src/outcome/findings.js";

/** JavaScript does not record which error was being handled, so `handling` has no effect. */
interface Tree {
  kind: "plain" | "http" | "grpc" | "sql" | "timeout" | "network" | "cancelled" | "rejected" | "group";
  code?: string;
  cause?: Tree;
  members?: Tree[];
}

function build({ kind, cause, members = [], ...fields }: Tree): Error {
  const error = (own: object): Error => Object.assign(new Error("boom"), own);
  const errors = {
    plain: error({}),
    http: error(fields),
    sql: error(fields),
    grpc: error({ code: GRPC_CODES.indexOf(fields.code ?? ""), details: "", metadata: {} }),
    timeout: new DOMException("", "TimeoutError"),
    network: error({ code: "ECONNREFUSED" }),
    cancelled: new DOMException("", "AbortError"),
    rejected: new RejectedError("other"),
    group: new AggregateError(members.map(build)),
  };
  return Object.assign(errors[kind], cause && { cause: build(cause) });
}

test("each tree of errors has its facts", () => {
  const text = readFileSync(join(__dirname, "../../../../tests/conformance/facts.json"), "utf8");
  for (const { name, error, facts } of JSON.parse(text) as { name: string; error: Tree; facts: object }[]) {
    assert.deepEqual({ name, ...findingsOf(build(error)).facts }, { name, ...facts });
  }
});
