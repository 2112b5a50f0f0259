/**
 * Finds the SQL statement that Knex puts before the message of a driver's error. The statement
 * contains the query's values, which must not become part of a reason.
 */

import { first, isText, stored } from "../base/fields.js";

const SEPARATOR = " - ";
const STATEMENT =
  /^\s*(?:(?:insert|replace)\s(?:\w+ ){0,2}into|update\s.*?\sset|(?:select|delete|with)\b.*?\sfrom)\s/is;

/** A sentence can begin like a statement, but has no quoted name, list of values or comparison. */
const SIGN_OF_SQL = /(?<!\w)[`"'[][\w$]|\b(?:values|in)\s*\(|\w\s*[=<>]|\s\*\s/i;

/** Removes the statement of one of these errors from a text that can have their messages. */
export function withoutStatement(text: string, errors: readonly object[]): string {
  const statement = first(errors, statementOf);
  return statement ? text.replaceAll(statement, "") : text;
}

function statementOf(error: object): string | undefined {
  const message = stored(error, "message");
  if (!isText(message) || !isText(stored(error, "code"))) return undefined;
  // The drivers for MySQL also store the server's own message.
  const own = stored(error, "sqlMessage");
  if (isText(own) && message.endsWith(SEPARATOR + own)) return message.slice(0, -own.length).trimStart();
  const end = STATEMENT.test(message) ? message.lastIndexOf(SEPARATOR) : -1;
  const statement = end < 0 ? "" : message.slice(0, end + SEPARATOR.length).trimStart();
  return SIGN_OF_SQL.test(statement) ? statement : undefined;
}
