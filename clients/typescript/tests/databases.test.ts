/** The errors of databases, in the shapes of their drivers. tests/sdks has real servers. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { compileFunction } from "node:vm";

import { DatabaseError } from "pg";

import type { Facts } from "../src/base/wire.js";
import { type Circuit, Client } from "../src/index.js";
import { findFacts } from "../src/outcome/facts.js";
import { describeError } from "../src/outcome/failure.js";

class MongoError extends Error {}
class MongoServerError extends MongoError {}
class ReplyError extends Error {}

const MONGO = ["MongoServerError", "MongoError"];

function error(fields: object, base = new Error("boom")): Error {
  return Object.assign(base, fields);
}

function ofPostgres(code: string): Error {
  return error({ code, severity: "ERROR" }, new DatabaseError("boom", 0, "error"));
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
    [error({ code: "P2002" }), { codes: ["P2002"] }],
    [error({ code: "P2010", meta: { code: "22P02" } }), { sqlstate: "22P02", codes: ["P2010"] }],
    [error({ errors: { age: error({ name: "CastError" }) } }), { types: ["CastError"] }],
    [bulkWrite(Array<number>(5000).fill(11000)), { number: 11000, types: MONGO }],
    [bulkWrite([11000, 10107]), { members: [11000, 10107].map((number) => ({ number, types: MONGO })) }],
    [new ReplyError("WRONGTYPE Operation against a key"), { codes: ["WRONGTYPE"], types: ["ReplyError"] }],
    [new TypeError("SECRET is missing"), {}],
    [error({ code: "23505" }), {}],
  ];
  for (const [thrown, facts] of cases) assert.deepEqual(findFacts(thrown), facts);
});

test("the reasons of DynamoDB's transaction precede its code", () => {
  const name = "TransactionCanceledException";
  const CancellationReasons = [{ Code: "None" }, { Code: "ThrottlingError" }];
  const thrown = error({ name, $metadata: { httpStatusCode: 400 }, CancellationReasons });
  assert.deepEqual(findFacts(thrown), { status: 400, codes: ["ThrottlingError", name] });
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
  const readme = readFileSync(join(__dirname, "../../README.md"), "utf8");
  const [code = ""] = /const database = .*?(?=```)/s.exec(readme) ?? [];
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
  assert.deepEqual([successes, failures], [2, 1]);
});
