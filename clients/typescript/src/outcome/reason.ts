/**
 * Removes secrets from an error's text and shortens it, because the whole fleet can read the reason
 * of a failure. See "Reasons" in docs/internals/protocol.md.
 */

import { Buffer } from "node:buffer";
import { TextEncoder } from "node:util";

/** Control characters, and halves of surrogate pairs. */
export const NO_TEXT = /[\p{Cc}\p{Cs}]/gu;
const MAX_LINE = 2048;
const MAX_REASON = 1024;
const MAX_DECODINGS = 4;

const CLOSING = ")]}>.,;:!?#'\"`\\";
const AUTHORITY = /[^/?#]*/y;
const HOST = /^(\[[^\]]*\]|[^:]*)(:\d*)?$/;
const NETWORKS = ["@tcp(", "@tcp4(", "@tcp6(", "@unix("];
const ENCODED = /%(2[35F]|3[ABDF]|40)|\\\//gi;

const KEY = "password|passwd|pwd|passphrase|secret|token|(?:api|access|secret|private)[-_]?key";
const HEADER = "authorization|cookie";
const FIELD = "auth|bearer|credentials?|userinfo|query";
const QUOTED = String.raw`"(?:[^"\\]|\\.?)*"?|'(?:[^'\\]|\\.?)*'?`;
const CLOSED = String.raw`(?:b|~c|Some)?(?:${QUOTED}|[\[{(](?:${QUOTED}|[^\]})"'])*[\]})]?)`;
const BARE = String.raw`[^ ]*[^ )\]}>.,;:'"\\]`;
const IS = String.raw`(?:\\?["'])? *(?:=>|=|:) *`;
const LABELS = [
  /(Command )'(?:.*'( (?:returned|timed out|died) )|.*)/gs,
  /(Command failed: |\[SQL: |\[parameters: |input_value=).+/gs,
  ...[
    String.raw`((?:${KEY}|${HEADER}|${FIELD})(?:${IS}|["'], *)|:bearer, *|header value:? |Headers\.\w+: )${CLOSED}`,
    String.raw`((?:${HEADER})${IS})(?:\*\*\*|[^ ].*)`,
    String.raw`/token["']?: |(?:${KEY})::|((?:${KEY})${IS})(?:\*\*\*|${BARE})`,
    String.raw`((?:\bbearer|--password|--token) +)(?:\*\*\*|${CLOSED}|${BARE})`,
  ].map((source) => new RegExp(source, "gis")),
];

/** Redis and Upstash repeat the keys and values of a command after these words. */
const COMMAND = /,? with args beginning with:.*|, command was: .*/s;

const encoder = new TextEncoder();
/** In an outage, most failures have the same text. */
let last = { line: "", reason: "" };

/** The first line of `text` without secrets, in at most 1 KiB. In doubt, it removes more. */
export function reasonOf(text: string): string {
  const line = firstLine(text);
  if (line !== last.line) {
    let reason = line.replace(COMMAND, "").replace(/[^ ]+/g, (word) => cleanWord(word, MAX_DECODINGS));
    for (const label of LABELS) reason = reason.replace(label, mask);
    reason = cut(reason, MAX_REASON);
    last = { line, reason: reason.slice(0, endBefore(reason, " ")) };
  }
  return last.reason;
}

/** The whole characters in the first `bytes` of UTF-8. */
export function cut(text: string, bytes: number): string {
  if (text.length * 3 <= bytes) return text;
  return text.slice(0, encoder.encodeInto(text.slice(0, bytes), new Uint8Array(bytes)).read);
}

/** As much of `text` as its reason can depend on. It is a copy, as a slice would keep all alive. */
export function startOf(text: string): string {
  const start = Math.max(text.search(/[^ \t\r\n]/), 0);
  return Buffer.from(text.slice(start, start + MAX_LINE + 1), "utf16le").toString("utf16le");
}

function firstLine(text: string): string {
  const [whole = ""] = startOf(text).split(/[\r\n]/, 1);
  const kept = cut(whole, MAX_LINE);
  const line = kept.replace(NO_TEXT, " ");
  // Only the missing end of the last word could show that it is a password.
  return kept === whole ? line : line.slice(0, line.lastIndexOf(" ") + 1);
}

/** After its groups, a replacer gets the offset of the match, which is a number. */
function mask(match: string, label: string | undefined, rest: unknown): string {
  return label === undefined ? match : `${label}***${typeof rest === "string" ? rest : ""}`;
}

function cleanWord(word: string, decodings: number): string {
  if (!/[/%@]/.test(word)) return word;
  const end = endBefore(word, CLOSING);
  const plain = withoutLogin(withoutQuery(withoutUsers(word.slice(0, end)))) + word.slice(end);
  const decoded = plain.replace(ENCODED, (code) => (code === "\\/" ? "/" : decodeURIComponent(code)));
  if (decodings === 0 || decoded === plain) return plain;
  const cleaned = cleanWord(decoded, decodings - 1);
  return cleaned === decoded ? plain : cleaned;
}

function withoutUsers(word: string): string {
  const lastAt = word.lastIndexOf("@");
  const authorityAt = (index: number): string => {
    AUTHORITY.lastIndex = index;
    return AUTHORITY.exec(word)?.[0] ?? "";
  };
  let [kept, index] = ["", 0];
  for (let scheme = word.indexOf("://"); scheme >= 0; scheme = word.indexOf("://", index)) {
    kept += word.slice(index, scheme + 3);
    index = scheme + 3 + authorityAt(scheme + 3).lastIndexOf("@") + 1;
    // A password can have a `/`, `?` or `#`. Then what looks like the port is no number.
    if (lastAt >= index && !HOST.test(authorityAt(index))) index = lastAt + 1;
  }
  return kept + word.slice(index);
}

function withoutQuery(word: string): string {
  const scheme = word.indexOf("://");
  const end = scheme < 0 ? -1 : word.slice(scheme).search(/[?#;]/);
  const url = end < 0 ? word : word.slice(0, scheme + end);
  const query = url.indexOf("?");
  return query > 0 && url.lastIndexOf("/", query) >= 0 && url.includes("=", query)
    ? url.slice(0, query)
    : url;
}

/** The login of a name such as `root:secret@tcp(db:3306)/shop`. */
function withoutLogin(word: string): string {
  const at = Math.max(...NETWORKS.map((network) => word.lastIndexOf(network)));
  let start = word.indexOf(":");
  if (start < 0 || start >= at) return word;
  while (start > 0 && /[\w.-]/.test(word.charAt(start - 1))) start--;
  return word.slice(0, start) + word.slice(at + 1);
}

/** The length of `text` without these characters at its end. */
function endBefore(text: string, characters: string): number {
  let end = text.length;
  while (end > 0 && characters.includes(text.charAt(end - 1))) end--;
  return end;
}
