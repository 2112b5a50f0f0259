/** The client's own HTTP, and the layers of its source. */

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { HttpLink } from "../src/transport/http.js";
import { HOST, listen } from "./support.js";

/** The status and body that the client reads from a server that sends these bytes in parts. */
async function read(answer: string, part: number): Promise<string> {
  const server = createServer({ noDelay: true }, (socket) => {
    const drip = async (bytes: Buffer): Promise<void> => {
      for (let start = 0; start < bytes.length; start += part) {
        socket.write(bytes.subarray(start, start + part));
        await nextTurn();
      }
      socket.end();
    };
    socket.on("error", String).once("data", () => void drip(Buffer.from(answer)));
  });
  const authority = await listen(server);
  const link = new HttpLink(connect(Number(authority.split(":")[1]), HOST).on("error", String));
  try {
    const { status, body } = await link.send({ authority, path: "/", token: "", body: undefined });
    let text = `${status} `;
    for await (const chunk of body) text += chunk;
    return text;
  } finally {
    link.socket.destroy();
    server.close();
  }
}

const OK = "HTTP/1.1 200 OK\r\n";
const CHUNKED = `${OK}Transfer-Encoding: Chunked\r\n\r\n`;

test("each framing of a response works, however it is split", async () => {
  const answers = [
    `${OK}content-length:  4\r\n\r\nżó`,
    `${CHUNKED}2;x=y\r\nż\r\n02\r\nó\r\n0\r\nTrailer: a\r\n\r\n`,
    "HTTP/1.0 200\n\nżó",
    `HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\n${OK}Content-Length: 4\r\n\r\nżó`,
  ];
  for (const answer of answers) {
    for (const part of [1, 1000]) assert.equal(await read(answer, part), "200 żó");
  }
  const body = "x".repeat(1 << 20);
  assert.equal(await read(`${OK}A: ${"a".repeat(65_000)}\r\n\r\n${body}`, 300_000), `200 ${body}`);
});

test("a broken or endless response is an error", async () => {
  const cases: [string, RegExp][] = [
    ["SSH-2.0\r\n", /not HTTP/],
    [`${OK}Content-Length: 5\r\n\r\na`, /closed/],
    [`${OK}Content-Length: -1\r\n\r\n`, /Content-Length/],
    [`${CHUNKED}1\r\na\r\n`, /closed/],
    [`${CHUNKED}1\r\nab\r\n`, /longer/],
    [`${CHUNKED}zz\r\n`, /no size/],
    [OK + "a".repeat(300_000), /too long/],
    [OK + "a: b\r\n".repeat(40_000), /too long/],
  ];
  for (const [answer, message] of cases) await assert.rejects(read(answer, 65_536), message);
});

test("no modules import each other", () => {
  const source = join(__dirname, "../../src");
  const done = new Set<string>();
  function visit(file: string, path: string[]): void {
    assert(!path.includes(file), [...path, file].join(" -> "));
    if (done.has(file)) return;
    for (const [, module = ""] of readFileSync(join(source, file), "utf8").matchAll(/from "(\..*)\.js"/g)) {
      // The public property `Circuit.client` needs this type.
      if (file !== "circuit.ts" || module !== "./client")
        visit(join(file, "..", `${module}.ts`), [...path, file]);
    }
    done.add(file);
  }
  for (const file of readdirSync(source)) if (file.endsWith(".ts")) visit(file, []);
});
