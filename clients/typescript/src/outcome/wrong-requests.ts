/**
 * Knows wrong requests: for reasons, because a database can quote a value, and for holds and the
 * offline breaker. Otherwise the cluster decides what a failure means. The lists are a copy of
 * tests/conformance/wrong-requests.json.
 */

import { first } from "../base/fields.js";
import type { Facts } from "../base/wire.js";
import type { Chain } from "./chains.js";

const RPC_CODES = [
  "ABORTED",
  "ALREADY_EXISTS",
  "FAILED_PRECONDITION",
  "INVALID_ARGUMENT",
  "NOT_FOUND",
  "OUT_OF_RANGE",
];

/** The codes with which providers refuse the key of a service, without case and underscores. */
const REVOKED_KEYS = [
  ...["accessdeniedexception", "apikeyexpired", "apikeyinvalid", "authenticationerror", "expiredtoken"],
  ...["expiredtokenexception", "invalidapikey", "invalidclient", "invalidsignatureexception"],
  ...["invalidtoken", "keyinvalid", "unrecognizedclientexception"],
];

const SQLSTATE = /^(?!22000|2200H)(?:22|23|02000|P0002|40001|40002|40P01|44000)/;
const MYSQL = [
  ...[1022, 1048, 1062, 1139, 1169, 1213, 1216, 1217, 1263, 1264, 1265, 1267, 1292, 1329, 1364, 1365],
  ...[1366, 1367, 1369, 1406, 1411, 1416, 1441, 1451, 1452, 1557, 1586, 1690, 1761, 1762, 1859, 3140],
  ...[3572, 3819, 4025],
];
const SQLITE = [18, 19, 20];
const MONGODB = [2, 14, 28, 40, 52, 53, 66, 112, 121, 241, 10334, 11000, 11001, 12582, 16755, 51091];
const SQL_SERVER = [
  ...[220, 232, 241, 242, 245, 248, 515, 547, 1205, 2601, 2627, 2628, 3960, 8114, 8115, 8134, 8152, 8169],
];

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
 * What replaces the message if one of the chains is a wrong request, such as `error 1062`. It is
 * empty if only a type says so.
 */
export function wrongRequestIn(chains: readonly Chain[]): string | undefined {
  return first(chains, (chain) => (chain.some((link) => link.isFatal) ? undefined : answerOf(chain)));
}

/** Whether the dependency has answered, and has refused only this request. */
export function isWrongRequest(facts: Facts): boolean {
  return (facts.members ?? [facts]).every((each) => {
    if (each.timeout ?? each.network ?? each.fatal ?? each.retry_after_ms !== undefined) return false;
    if (each.status) return isWrongStatus(each.status) && !each.codes?.some(isRevokedKey);
    return !!each.codes?.some((code) => RPC_CODES.includes(code)) || answerOf([each]) !== undefined;
  });
}

/** Whether the adaptive policy takes a failure of this class without facts for a wrong request. */
export function isWrongClass(errorClass: string): boolean {
  return (
    RPC_CODES.includes(errorClass) || (isWrongStatus(Number(errorClass)) && !/^40[13]$/.test(errorClass))
  );
}

function isWrongStatus(status: number): boolean {
  return status >= 400 && status < 500 && status !== 408 && status !== 429;
}

function isRevokedKey(code: string): boolean {
  return REVOKED_KEYS.includes(code.replaceAll("_", "").toLowerCase());
}

function answerOf(chain: Chain): string | undefined {
  const number = first(chain, (link) => link.number);
  const sqlstate = first(chain, (link) => link.sqlstate);
  const find = (list: "codes" | "types", matches: (name: string) => boolean): string | undefined =>
    first(chain, (link) => link[list]?.find(matches));
  const has = (names: RegExp): boolean =>
    !!(find("codes", (code) => names.test(code)) ?? find("types", (type) => names.test(type)));
  if (number && DATABASES.some(([names, lists]) => lists(number) && has(names))) return `error ${number}`;
  if (sqlstate && SQLSTATE.test(sqlstate)) return `SQLSTATE ${sqlstate}`;
  const code = find("codes", (each) => CODE.test(each));
  if (code || !find("types", (type) => TYPES.has(type))) return code;
  return number ? `error ${number}` : "";
}
