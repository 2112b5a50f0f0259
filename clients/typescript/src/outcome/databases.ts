/** Reads the shapes in which drivers and ORMs keep the answer of a database. */

import { asObject, first, isObject, isText, seek, stored } from "../base/fields.js";

const SQLSTATE = /^[0-9A-Z]{5}$/;
const SQLSTATES = ["sqlState", "sqlstate", "SQLState", "sql_state"];
const NUMBERS = ["errcode", "errno", "errorNum", "number", "code"];
/** Prisma has this code for any error of a raw query. Before 7, `meta.code` has the SQLSTATE. */
const RAW_QUERY = "P2010";
/** The kinds of errors that Prisma's adapters pass on from other databases than PostgreSQL. */
const NUMBERED_KINDS = ["mysql", "mssql", "sqlite"];
const REDIS_TYPES = ["ReplyError", "ErrorReply", "UpstashError"];

/** What a database has said in one error. */
export interface Reply {
  readonly sqlstate: string | undefined;
  readonly number: number | undefined;
  /** PostgreSQL has ended the session. */
  readonly isFatal: boolean;
  /** The type and the driver's code that an adapter of Prisma has stored. */
  readonly adapter?: { readonly type: string; readonly code: unknown };
}

/** `code` is the error's field of that name. */
export function replyOf(error: object, code: unknown): Reply {
  const ofAdapter = storedAt(error, "meta", "driverAdapterError") ?? error;
  if (storedAt(ofAdapter, "name") === "DriverAdapterError") {
    const payload = storedAt(ofAdapter, "cause");
    const kind = storedAt(payload, "kind");
    if (isObject(payload) && isText(kind)) return adapterReply(payload, kind);
  }
  const sqlstate = sqlstateOf(error, code);
  const number = first(NUMBERS, (name) => asNumber(stored(error, name)));
  return { sqlstate, number, isFatal: !!sqlstate && endsSession(error) };
}

function adapterReply(payload: object, kind: string): Reply {
  const code = stored(payload, "originalCode");
  const adapter = { type: `DriverAdapterError.${kind}`, code };
  const sqlstate = NUMBERED_KINDS.includes(kind) ? undefined : asSqlstate(code);
  if (sqlstate) return { sqlstate, number: undefined, isFatal: endsSession(payload), adapter };
  // The `originalCode` of SQL Server is only `EREQUEST`.
  const numbers = [isText(code) && Number(code), stored(payload, "code"), stored(payload, "extendedCode")];
  const ofMysql = asSqlstate(stored(payload, "state"));
  return { sqlstate: ofMysql, number: first(numbers, asNumber), isFatal: false, adapter };
}

function sqlstateOf(error: object, code: unknown): string | undefined {
  if (code === RAW_QUERY) return asSqlstate(storedAt(error, "meta", "code"));
  // Bun's driver has the SQLSTATE as `errno`.
  const ofPostgres = stored(error, "severity")
    ? first([code, stored(error, "errno")], asSqlstate)
    : undefined;
  // The `details` and the `hint` of PostgREST can be null.
  const ofPostgrest = "details" in error && "hint" in error ? asSqlstate(code) : undefined;
  return ofPostgres ?? ofPostgrest ?? seek([error], SQLSTATES, asSqlstate);
}

function endsSession(error: object): boolean {
  const severity = stored(error, "severity");
  return severity === "FATAL" || severity === "PANIC";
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

/** The numbers of system errors are negative. */
function asNumber(value: unknown): number | undefined {
  return typeof value === "number" && Number.isInteger(value) && value > 0 && value < 2 ** 31
    ? value
    : undefined;
}

function listAt(owner: object, name: string): unknown[] {
  const list = asObject(stored(owner, name));
  if (list instanceof Map) return Array.from<unknown>(list.values());
  return Array.isArray(list) ? list : [];
}

function storedAt(owner: unknown, ...path: string[]): unknown {
  return path.reduce((value, name) => (isObject(value) ? stored(value, name) : undefined), owner);
}
