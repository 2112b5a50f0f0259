/**
 * Recognizes client errors, such as a 404 or a duplicate key, without asking the cluster. Holds and
 * the offline breaker must not count them, and a reason must not repeat their texts, which can
 * quote stored values. For all other purposes, the cluster classifies failures.
 */

import { first } from "../base/fields.js";
import type { Facts } from "../base/wire.js";
import type { Chain } from "./chains.js";
import {
  GRPC_CODES,
  MONGODB,
  MYSQL,
  OTHER_SQLSTATES,
  REVOKED_KEYS,
  SQL_SERVER,
  SQLITE,
  SQLSTATES,
} from "./client-error-tables.js";

/** The types and codes that name a database, and the test for its numbers. */
const DATABASES: [RegExp, (number: number) => boolean][] = [
  [/^(?:ER_|WARN_DATA_TRUNCATED$|DriverAdapterError\.mysql$)/, (number) => MYSQL.includes(number)],
  // The low byte of an extended result code is the primary one.
  [/^(?:(?:ERR_)?SQLITE_|DriverAdapterError\.sqlite$)/, (number) => SQLITE.includes(number & 0xff)],
  [/^MongoServerError$/, (number) => MONGODB.includes(number)],
  [/^(?:EREQUEST|MSSQLError|DriverAdapterError\.mssql)$/, (number) => SQL_SERVER.includes(number)],
];

/** The codes of Prisma, and of the drivers for SQLite that have no number. */
const CODE = /^(?:P20(?:0[0-467]|1[1-589]|2[05]|3[34])$|SQLITE_(?:CONSTRAINT|MISMATCH|TOOBIG))/;

/** The types of Mongoose, TypeORM, Sequelize and Prisma. */
const TYPES = new Set([
  ...["CastError", "ValidatorError", "DocumentNotFoundError", "MongooseBulkWriteError"],
  ...["EntityNotFoundError", "OptimisticLockVersionMismatchError"],
  ...["SequelizeValidationError", "SequelizeUniqueConstraintError"],
  ...["SequelizeExclusionConstraintError", "SequelizeForeignKeyConstraintError"],
  ...["PrismaClientValidationError", "DriverAdapterError.UniqueConstraintViolation"],
  ...["DriverAdapterError.ForeignKeyConstraintViolation", "DriverAdapterError.NullConstraintViolation"],
  ...["DriverAdapterError.LengthMismatch", "DriverAdapterError.ValueOutOfRange"],
]);

/**
 * What replaces the message if one of the chains is a client error, such as `error 1062`. It is
 * empty if only a type says so.
 */
export function clientErrorIn(chains: readonly Chain[]): string | undefined {
  return first(chains, (chain) => (chain.some((link) => link.isFatal) ? undefined : answerOf(chain)));
}

/** Whether the dependency has answered, and has refused only this request. */
export function isClientError(facts: Facts): boolean {
  return (facts.members ?? [facts]).every((each) => {
    if (each.timeout ?? each.network ?? each.fatal ?? each.retry_after_ms !== undefined) return false;
    if (each.status) return isClientErrorStatus(each.status) && !each.codes?.some(isRevokedKey);
    return !!each.codes?.some((code) => GRPC_CODES.includes(code)) || answerOf([each]) !== undefined;
  });
}

/** Whether the adaptive policy takes a failure of this class without facts for a client error. */
export function isClientErrorClass(errorClass: string): boolean {
  return (
    GRPC_CODES.includes(errorClass) ||
    (isClientErrorStatus(Number(errorClass)) && !/^40[13]$/.test(errorClass))
  );
}

function isClientErrorStatus(status: number): boolean {
  return status >= 400 && status < 500 && status !== 408 && status !== 429;
}

function isRevokedKey(code: string): boolean {
  return REVOKED_KEYS.includes(code.replaceAll("_", "").toLowerCase());
}

function isListedSqlstate(sqlstate: string): boolean {
  return !OTHER_SQLSTATES.includes(sqlstate) && SQLSTATES.some((start) => sqlstate.startsWith(start));
}

function answerOf(chain: Chain): string | undefined {
  const number = first(chain, (link) => link.number);
  const sqlstate = first(chain, (link) => link.sqlstate);
  const find = (list: "codes" | "types", matches: (name: string) => boolean): string | undefined =>
    first(chain, (link) => link[list]?.find(matches));
  const has = (names: RegExp): boolean =>
    !!(find("codes", (code) => names.test(code)) ?? find("types", (type) => names.test(type)));
  if (number && DATABASES.some(([names, lists]) => lists(number) && has(names))) return `error ${number}`;
  if (sqlstate && isListedSqlstate(sqlstate)) return `SQLSTATE ${sqlstate}`;
  const code = find("codes", (each) => CODE.test(each));
  if (code || !find("types", (type) => TYPES.has(type))) return code;
  return number ? `error ${number}` : "";
}
