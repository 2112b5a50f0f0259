/** The reason of a database's client error has no value, and that of a failure has its text. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

import { DatabaseError } from "pg";

import { type Choices, describeError } from "../src/outcome/failure.js";
import { isClientError } from "../src/outcome/client-errors.js";

class MongoServerError extends Error {}

const TEXT = "refused 'ann@example.com'";
const LISTS = JSON.parse(
  readFileSync(join(__dirname, "../../../../tests/conformance/client-errors.json"), "utf8"),
) as Record<keyof typeof DRIVERS, number[]> &
  Record<"sqlstates" | "other_sqlstates" | "revoked_keys", string[]>;
const DRIVERS = {
  mysql: (errno: number) => error({ code: "ER_ANY", errno, sqlState: "42000" }),
  sqlite: (errcode: number) => error({ code: "ERR_SQLITE_ERROR", errcode }),
  mongodb: (code: number) => Object.assign(new MongoServerError(TEXT), { code }),
  sql_server: (number: number) => error({ code: "EREQUEST", number }),
};

function error(fields: object, message = TEXT): Error {
  return Object.assign(new Error(message), fields);
}

function ofPostgres(code: string, severity = "ERROR"): Error {
  return Object.assign(new DatabaseError(TEXT, 0, "error"), { code, severity });
}

function reasonOf(thrown: unknown, choices?: Choices): string {
  return describeError(thrown, choices).reason;
}

test("each listed SQLSTATE and number replaces the text, and its neighbours do not", () => {
  for (const sqlstate of LISTS.sqlstates.map((each) => each.padEnd(5, "1")))
    assert.equal(reasonOf(ofPostgres(sqlstate)), `DatabaseError: SQLSTATE ${sqlstate}`);
  for (const sqlstate of [...LISTS.other_sqlstates, "40003", "42P01", "53300", "P0001"])
    assert.equal(reasonOf(ofPostgres(sqlstate)), `error: ${TEXT}`);
  for (const [database, build] of Object.entries(DRIVERS)) {
    const listed = LISTS[database as keyof typeof DRIVERS];
    for (const number of listed.flatMap((each) => [each, each + 1])) {
      const rest = listed.includes(number) ? `error ${number}` : TEXT;
      assert.equal(reasonOf(build(number)).replace(/^\w+: /, ""), rest, `${database} ${number}`);
    }
  }
});

test("a 401 is a client error, unless its code says that the key is revoked", () => {
  assert.ok(isClientError({ status: 401, codes: ["wrong_password"] }));
  for (const code of LISTS.revoked_keys)
    assert.ok(!isClientError({ status: 401, codes: [code.toUpperCase()] }));
});

test("wrappers, groups and the types of ORMs have no value", () => {
  const duplicate = DRIVERS.mysql(1062);
  const writeErrors = [{ code: 10107 }, { code: 11000 }];
  const cause = { kind: "UniqueConstraintViolation", originalCode: "1062" };
  const driverAdapterError = error({ name: "DriverAdapterError", cause });
  const cases: [unknown, string][] = [
    [error({ cause: duplicate }), "Error: error 1062"],
    [error({ name: "QueryFailedError", driverError: duplicate }), "QueryFailedError: error 1062"],
    [new AggregateError([error({ code: "ECONNRESET" }), duplicate], TEXT), "AggregateError: error 1062"],
    [Object.assign(DRIVERS.mongodb(10107), { writeErrors }), "MongoServerError: error 11000"],
    [error({ code: "WARN_DATA_TRUNCATED", errno: 1265, sqlState: "01000" }), "Error: error 1265"],
    [DRIVERS.sqlite(2067), "Error: error 2067"],
    [error({ code: "SQLITE_CONSTRAINT_UNIQUE" }), "Error: SQLITE_CONSTRAINT_UNIQUE"],
    [error({ code: "P2025" }), "Error: P2025"],
    [error({ code: "P2010", meta: { driverAdapterError } }), "Error: error 1062"],
    [{ code: "22P02", details: null, hint: null, message: TEXT }, "SQLSTATE 22P02"],
    [error({ name: "EntityNotFoundError" }), "EntityNotFoundError"],
    [error({ name: "ValidationError", errors: { age: error({ name: "CastError" }) } }), "ValidationError"],
  ];
  for (const [thrown, reason] of cases) assert.equal(reasonOf(thrown), reason);
});

test("a class of the program keeps the value out, and its reason stays", () => {
  const duplicate = DRIVERS.mysql(1062);
  assert.equal(reasonOf(duplicate, { errorClass: "own" }), "Error: error 1062");
  assert.equal(reasonOf(duplicate, { reason: "taken" }), "taken");
  assert.equal(describeError(duplicate).errorClass, "ER_ANY");
});

test("fatal errors, and the numbers and codes of others, keep their texts", () => {
  for (const thrown of [
    ofPostgres("22023", "FATAL"),
    error({ errno: 1062 }),
    error({ code: "23505" }),
    error({ code: "P2021" }),
    error({ code: "SQLITE_FULL", errno: 13 }),
    error({ name: "ValidationError" }),
  ])
    assert.equal(reasonOf(thrown), `${thrown.name}: ${TEXT}`);
});

test("a failure keeps its text without the statement that Knex adds", () => {
  const [statement, sqlMessage] = ["insert into `users` (`email`) values ('a - ann')", "The table is full"];
  const full = error({ code: "SQLITE_FULL" }, `${statement} - ${sqlMessage}`);
  const called = error({ code: "ER_RECORD_FILE_FULL", sqlMessage }, `call add('ann') - ${sqlMessage}`);
  for (const thrown of [full, called]) assert.equal(reasonOf(thrown), `Error: ${sqlMessage}`);
  assert.doesNotMatch(reasonOf(error({ cause: full }, `cannot save: ${full.message}`)), /'/);
  for (const start of ["Update failed", "Delete from cache failed", "Insert into the user's queue failed"])
    assert.equal(reasonOf(error({ code: "BUSY" }, `${start} - try again`)), `Error: ${start} - try again`);
  for (const sql of ['delete from "users"', "update users set age = 7", "select * from users"])
    assert.equal(reasonOf(error({ code: "BUSY" }, `${sql} - try again`)), "Error: try again");
});
