/** Reads the shapes in which drivers and ORMs keep the answer of a database. */

import { asObject, first, isObject, isText, seek, stored } from "../base/fields.js";

const SQLSTATE = /^[0-9A-Z]{5}$/;
const SQLSTATES = ["sqlState", "sqlstate", "SQLState", "sql_state"];
const NUMBERS = ["errcode", "errno", "errorNum", "number", "code"];
/** Prisma has this code for any error of a raw query, and the SQLSTATE below `meta`. */
const RAW_QUERY = "P2010";
const REDIS_TYPES = ["ReplyError", "ErrorReply", "UpstashError"];

/** Finds the SQLSTATE. `code` is the error's field of that name. */
export function sqlstateOf(error: object, code: unknown): string | undefined {
  if (code === RAW_QUERY) {
    const ofAdapter = storedAt(error, "meta", "driverAdapterError", "cause", "originalCode");
    return first([storedAt(error, "meta", "code"), ofAdapter], asSqlstate);
  }
  // Bun's driver has the SQLSTATE as `errno`.
  const ofPostgres = stored(error, "severity")
    ? first([code, stored(error, "errno")], asSqlstate)
    : undefined;
  return ofPostgres ?? seek([error], SQLSTATES, asSqlstate);
}

/** The driver's own number. The numbers of system errors are negative. */
export function numberOf(error: object): number | undefined {
  return first(NUMBERS, (name) => {
    const value = stored(error, name);
    return typeof value === "number" && Number.isInteger(value) && value > 0 && value < 2 ** 31
      ? value
      : undefined;
  });
}

/** The first word of a Redis error. In a minified bundle, only its command shows that it is one. */
export function redisCodeOf(error: object, types: readonly string[], message: string): string | undefined {
  const isReply = types.some((type) => REDIS_TYPES.includes(type)) || storedAt(error, "command", "args");
  return isReply ? /^[A-Z]{3,}(?= |$)/.exec(message)?.[0] : undefined;
}

/** The codes for which DynamoDB has cancelled a transaction. */
export function cancellationCodesOf(error: object): unknown[] {
  const codes = listAt(error, "CancellationReasons").map((reason) => storedAt(reason, "Code"));
  return codes.filter((code) => code !== "None");
}

/** One write error of MongoDB for each code. A bulk write can have thousands with the same one. */
export function writeErrorsOf(error: object): object[] {
  const all = listAt(error, "writeErrors");
  if (all.length === 0) return [];
  const concerns = listAt(error, "writeConcernErrors");
  const codes = [...all, ...concerns].map((each) => storedAt(each, "err", "code") ?? storedAt(each, "code"));
  return Array.from(new Set(codes), (code) => ({ code }));
}

function asSqlstate(value: unknown): string | undefined {
  return isText(value) && SQLSTATE.test(value) ? value : undefined;
}

function listAt(owner: object, name: string): unknown[] {
  const list = asObject(stored(owner, name));
  if (list instanceof Map) return Array.from<unknown>(list.values());
  return Array.isArray(list) ? list : [];
}

function storedAt(owner: unknown, ...path: string[]): unknown {
  return path.reduce((value, name) => (isObject(value) ? stored(value, name) : undefined), owner);
}
