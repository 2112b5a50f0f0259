/** The errors of databases, in the shapes of their drivers. tests/integrations/sdks has real servers. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { compileFunction } from "node:vm";

import { DatabaseError } from "pg";

import type { Facts } from "../src/base/wire.js";
import { type Circuit, Client } from "../src/index.js";
import { findingsOf } from "../src/outcome/findings.js";
import { describeError } from "../src/outcome/failure.js";
import { readme } from "./support.js";

class MongoError extends Error {}
class MongoServerError extends MongoError {}
class ReplyError extends Error {}

const MONGO = ["MongoServerError", "MongoError"];

function error(fields: object, base = new Error("boom")): Error {
  return Object.assign(base, fields);
}

function ofPostgres(code: string, severity = "ERROR"): Error {
  return error({ code, severity }, new DatabaseError("boom", 0, "error"));
}

function bulkWrite(codes: number[]): Error {
  return error(
    { code: codes[0], writeErrors: codes.map((code) => ({ err: { code } })) },
    new MongoServerError(),
  );
}

test("drivers and ORMs have a SQLSTATE, a number, a code or a type", () => {
  const original = ofPostgres("23505");
  const name = "SequelizeUniqueConstraintError";
  const cases: [Error, Facts][] = [
    [ofPostgres("P0001"), { sqlstate: "P0001", types: ["DatabaseError"] }],
    [
      error({ name, original, parent: original, errors: [{}] }),
      { sqlstate: "23505", types: ["DatabaseError", name] },
    ],
    [
      error({ code: "ER_DUP_ENTRY", errno: 1062, sqlState: "23000" }),
      { sqlstate: "23000", number: 1062, codes: ["ER_DUP_ENTRY"] },
    ],
    [
      error({ code: "ER_QUERY_TIMEOUT", sqlState: "HY000" }),
      { sqlstate: "HY000", codes: ["ER_QUERY_TIMEOUT"], timeout: true },
    ],
    [error({ code: "ERR_SQLITE_ERROR", errcode: 2067 }), { number: 2067, codes: ["ERR_SQLITE_ERROR"] }],
    [error({ code: "EREQUEST", number: 2627, state: 1 }), { number: 2627, codes: ["EREQUEST"] }],
    [error({ code: "P2002" }), { codes: ["P2002"] }],
    [error({ code: "P2010", meta: { code: "22P02" } }), { sqlstate: "22P02", codes: ["P2010"] }],
    [error({ errors: { age: error({ name: "CastError" }) } }), { types: ["CastError"] }],
    [bulkWrite(Array<number>(5000).fill(11000)), { number: 11000, types: MONGO }],
    [bulkWrite([11000, 10107]), { members: [11000, 10107].map((number) => ({ number, types: MONGO })) }],
    [new ReplyError("WRONGTYPE Operation against a key"), { codes: ["WRONGTYPE"], types: ["ReplyError"] }],
    [new TypeError("SECRET is missing"), {}],
    [error({ code: "23505" }), {}],
  ];
  for (const [thrown, facts] of cases) assert.deepEqual(findingsOf(thrown).facts, facts);
});

test("only the severity of a database's error is fatal", () => {
  const facts = { sqlstate: "22023", types: ["DatabaseError"] };
  const [ended, refused] = [ofPostgres("22023", "FATAL"), ofPostgres("22023")];
  const cases: [Error, Facts][] = [
    [ofPostgres("22023", "PANIC"), { ...facts, fatal: true }],
    [error({ driverError: ended }), { ...facts, fatal: true }],
    [new AggregateError([refused, ended]), { members: [facts, { ...facts, fatal: true }] }],
    [error({ severity: "FATAL", cause: refused }), facts],
  ];
  for (const [thrown, expected] of cases) assert.deepEqual(findingsOf(thrown).facts, expected);
});

test("PostgREST's code is a SQLSTATE beside details and a hint, also in a plain object", () => {
  const body = (code: string): object => ({ code, details: null, hint: null, message: "boom" });
  const name = "PostgrestError";
  assert.deepEqual(findingsOf(body("23505")).facts, { sqlstate: "23505" });
  assert.deepEqual(findingsOf(error({ ...body("53300"), name })).facts, { sqlstate: "53300", types: [name] });
  assert.deepEqual(findingsOf(body("PGRST116")).facts, { codes: ["PGRST116"] });
  assert.deepEqual(findingsOf({ code: "23505", details: "a provider's own code" }).facts, {});
});

test("Prisma's adapters have the SQLSTATE or the number of the driver", () => {
  const cases: [string, { kind: string; [field: string]: unknown }, Facts][] = [
    ["P2039", { kind: "postgres", originalCode: "23514", severity: "ERROR" }, { sqlstate: "23514" }],
    [
      "P2010",
      { kind: "postgres", originalCode: "22023", severity: "FATAL" },
      { sqlstate: "22023", fatal: true },
    ],
    ["P2002", { kind: "UniqueConstraintViolation", originalCode: "23505" }, { sqlstate: "23505" }],
    ["P2010", { kind: "UniqueConstraintViolation", originalCode: "1062" }, { number: 1062 }],
    ["P2039", { kind: "mysql", originalCode: "1267", state: "HY000" }, { number: 1267, sqlstate: "HY000" }],
    ["P2039", { kind: "mysql", originalCode: "22001" }, { number: 22001 }],
    ["P2039", { kind: "sqlite", originalCode: "275", extendedCode: 275 }, { number: 275 }],
    [
      "P2039",
      { kind: "mssql", originalCode: "EREQUEST", code: 245 },
      { number: 245, codes: ["P2039", "EREQUEST"] },
    ],
    ["P1001", { kind: "DatabaseNotReachable" }, {}],
  ];
  for (const [code, cause, facts] of cases) {
    const driverAdapterError = error({ name: "DriverAdapterError", cause });
    const types = [`DriverAdapterError.${cause.kind}`];
    assert.deepEqual(findingsOf(error({ code, meta: { driverAdapterError } })).facts, {
      codes: [code],
      types,
      ...facts,
    });
  }
  // A commit throws the adapter's error itself.
  const cause = { kind: "UniqueConstraintViolation", originalCode: "23505" };
  assert.equal(findingsOf(error({ name: "DriverAdapterError", cause })).facts.sqlstate, "23505");
});

test("the reasons of DynamoDB's transaction precede its code", () => {
  const name = "TransactionCanceledException";
  const CancellationReasons = [{ Code: "None" }, { Code: "ThrottlingError" }];
  const thrown = error({ name, $metadata: { httpStatusCode: 400 }, CancellationReasons });
  assert.deepEqual(findingsOf(thrown).facts, { status: 400, codes: ["ThrottlingError", name] });
});

test("the reason has the refusal of Redis without the command's values", () => {
  const refusal = "ERR unknown command 'SETX'";
  for (const rest of [
    "",
    ", with args beginning with: 'session:1' 'ann' ",
    ', command was: ["setx","session:1"]',
  ]) {
    assert.equal(describeError(new ReplyError(refusal + rest)).reason, `Error: ${refusal}`);
  }
});

test("the README's transaction rolls back, also after the circuit has opened", async () => {
  const [code = ""] = /const database = .*?(?=```)/s.exec(readme()) ?? [];
  const recipe = compileFunction(`${code} return { database, transaction };`, ["client"]) as (
    client: Client,
  ) => {
    database: Circuit;
    transaction: (pool: object, work: () => unknown) => Promise<unknown>;
  };
  const logger = { debug: String, info: String, warn: String };
  const { database, transaction } = recipe(new Client({ standalone: true, logger }));
  const sent: string[] = [];
  const query = (statement: string): Promise<number> => Promise.resolve(sent.push(statement));
  const pool = { connect: () => ({ query, release: () => query("release") }) };
  assert.equal(await transaction(pool, () => 7), 7);
  await assert.rejects(transaction(pool, () => Promise.reject(ofPostgres("23505"))));
  await assert.rejects(
    transaction(pool, () => database.open().then(() => Promise.reject(ofPostgres("53100")))),
  );
  assert.equal(sent.join(" "), `BEGIN COMMIT release${" BEGIN ROLLBACK release".repeat(2)}`);
  const { successes, failures } = await database.status();
  assert.deepEqual([successes, failures], [1, 2]);
});
