/** How the errors of real libraries count. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { createServer as createTcpServer, type Socket } from "node:net";
import { Readable, Writable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { after, describe, test, type TestContext } from "node:test";

import * as grpc from "@grpc/grpc-js";
import axios from "axios";
import { createPool } from "mysql2/promise";
import nodeFetch, { type RequestInit as NodeFetchInit } from "node-fetch";
import OpenAI from "openai";
import Opossum from "opossum";
import { Pool } from "pg";
import * as undici from "undici";

import { awaited } from "../src/base/time.js";
import {
  type Circuit,
  CircuitBreaker,
  Client,
  guardFetch,
  type Policy,
  RejectedError,
} from "../src/index.js";
import { withoutStalls } from "./fake-time.js";
import { HOST, listen, reservePort } from "./support.js";

/** The types of node-fetch do not know `exactOptionalPropertyTypes`. */
type NodeFetchSignal = NonNullable<NodeFetchInit["signal"]>;
type Attempt = (circuit: Circuit) => Promise<unknown>;

const server = createServer(({ url = "" }, response) => {
  if (url === "/half") response.writeHead(200).write("a");
  else if (url !== "/hang") response.writeHead(Number(url.slice(1)), { Connection: "close" }).end();
});
const origin = listen(server).then((address) => `http://${address}`);
const hang = origin.then((text) => `${text}/hang`);
after(() => server.closeAllConnections());
const http = axios.create({ proxy: false });

/** Each attempt opens a circuit that only failures of this class open. */
async function failsAs(errorClass: string, ...attempts: Attempt[]): Promise<void> {
  const policy = { maxAttempts: "off", classes: { [errorClass]: 1 } } as const;
  for (const attempt of attempts) {
    const circuit = withoutStalls(new Client({ standalone: true })).circuit("pay", { policy });
    await attempt(circuit).catch(String);
    assert.equal(circuit.state, "open", String(attempt));
  }
}

async function areIgnored(...attempts: Attempt[]): Promise<void> {
  for (const attempt of attempts) {
    const circuit = new Client({ standalone: true }).circuit("pay");
    await assert.rejects(attempt(circuit));
    const { failures, ignored } = await circuit.status();
    assert.deepEqual([failures, ignored], [0, 1], String(attempt));
  }
}

/** A signal that aborts when the server has the next request. */
function leaving(reason?: Error): AbortSignal {
  const controller = new AbortController();
  void once(server, "request").then(() => controller.abort(reason));
  return controller.signal;
}

describe("HTTP", () => {
  const left = new Error("the user has left");

  test("cancellations are ignored", async () => {
    const url = await hang;
    const request = (options: { signal: AbortSignal }): Promise<unknown> => undici.request(url, options);
    await areIgnored(
      (circuit) => circuit.call(() => http.get(url, { signal: leaving() })),
      (circuit) => circuit.call(() => nodeFetch(url, { signal: leaving() as NodeFetchSignal })),
      (circuit) => {
        const hideCause = (): never => assert.fail("no answer");
        const signal = leaving();
        return circuit.call(() => fetch(url, { signal }).catch(hideCause), { signal });
      },
      (circuit) => circuit.call(() => undici.fetch(url, { signal: leaving() })),
      (circuit) => circuit.callWithSignal((signal) => request({ signal }), { signal: leaving(left) }),
      ({ client, name }) => new CircuitBreaker(request, { client, name }).fire({ signal: leaving(left) }),
    );
  });

  test("timeouts have their class", async () => {
    const url = await hang;
    const soon = (): AbortSignal => AbortSignal.timeout(20);
    await failsAs(
      "timeout",
      (circuit) => circuit.call(() => http.get(url, { timeout: 20 })),
      (circuit) => circuit.call(() => http.get(url, { signal: soon() })),
      (circuit) => circuit.call(() => nodeFetch(url, { signal: soon() as NodeFetchSignal })),
      (circuit) => circuit.call(() => nodeFetch(url, { timeout: 20 })),
      (circuit) => circuit.call(() => undici.request(url, { signal: soon() })),
      (circuit) => circuit.call(() => fetch(url, { signal: soon() })),
      (circuit) => circuit.callWithSignal((signal) => http.get(url, { signal }), { timeout: 20 }),
      (circuit) => guardFetch(circuit, { fetch: nodeFetch })(url, { signal: soon() as NodeFetchSignal }),
      ({ client, name }) => guardFetch(client.circuit(name, { timeout: 20 }))(url),
      ({ client, name }) =>
        client.circuit(name, { dropLimit: 0 }).call(() => fetch(url, { signal: leaving() })),
      async (circuit) =>
        guardFetch(circuit, { awaitBody: true })(`${await origin}/half`, {
          signal: AbortSignal.timeout(200),
        }),
    );
  });

  test("statuses are classes", async () => {
    const url = `${await origin}/503`;
    const dispatcher = new undici.Agent().compose(undici.interceptors.responseError());
    await failsAs(
      "503",
      (circuit) => circuit.call(() => http.get(url)),
      (circuit) => circuit.call(() => undici.request(url, { dispatcher })),
      (circuit) => guardFetch(circuit, { fetch: undici.fetch })(url),
    );
  });

  test("the caller's mistakes are ignored", async () => {
    const url = await hang;
    const headers = { "x-api-key": "a\nb" };
    function* broken(): Generator<Uint8Array> {
      yield Buffer.from("a");
      throw Object.assign(new Error("aborted"), { code: "ECONNRESET" });
    }
    async function* iterator(): AsyncGenerator<Uint8Array> {
      yield* Readable.from(broken());
    }
    const upload = (body: AsyncIterable<Uint8Array>): RequestInit => ({
      method: "POST",
      body,
      duplex: "half",
    });
    const inner = new RejectedError("other");
    await areIgnored(
      (circuit) => guardFetch(circuit)(url, { headers }),
      (circuit) => guardFetch(circuit)(url, { body: "a" }),
      (circuit) => guardFetch(circuit)(url, { method: "no method" }),
      (circuit) => circuit.call(() => fetch(url, { method: "TRACE" })),
      (circuit) => circuit.call(() => fetch(url.replace("//", "//ann:secret@"))),
      (circuit) => circuit.call(() => fetch(url, { method: "POST", body: iterator() })),
      (circuit) => guardFetch(circuit)(url, upload(iterator())),
      (circuit) => guardFetch(circuit)(url, upload(Readable.from(broken()))),
      (circuit) => guardFetch(circuit)(url, upload(Readable.toWeb(Readable.from(broken())))),
      (circuit) => guardFetch(circuit)(new Request(url, upload(iterator()))),
      (circuit) => circuit.call(() => http.get(url, { headers: { "a b": "c" } })),
      (circuit) => circuit.call(() => nodeFetch(url, { headers })),
      (circuit) => circuit.call(() => undici.request(url, { headers })),
      (circuit) => circuit.call(() => Promise.reject(new Error("no price", { cause: inner }))),
      (circuit) => circuit.call(() => Promise.any([Promise.reject(inner), Promise.reject(inner)])),
    );
  });

  test("a malformed response is a failure", async () => {
    const heads = [
      "302 Found\r\nLocation: http://[",
      "200 OK\r\nContent-Length: 1\r\nContent-Length: 2",
      "200 OK\r\nContent-Length: x",
    ];
    const clients = [fetch, undici.fetch, nodeFetch, (url: string): Promise<unknown> => http.get(url)];
    for (const head of heads) {
      const odd = createTcpServer((socket) => {
        socket.on("error", String).once("data", () => socket.end(`HTTP/1.1 ${head}\r\n\r\n`));
      });
      const url = `http://${await listen(odd)}`;
      for (const [index, get] of clients.entries()) {
        const circuit = new Client({ standalone: true }).circuit("pay");
        await assert.rejects(
          circuit.call<unknown>(() => get(url)),
          `client ${index}: ${head}`,
        );
        assert.equal((await circuit.status()).failures, 1, `client ${index}: ${head}`);
      }
    }
  });

  test("a connection that breaks during an upload is a failure", async () => {
    const url = `http://${await listen(createServer((request) => request.socket.destroy()))}`;
    const endless = (): Readable => {
      const stream = new Readable({ read: String });
      stream.push("a");
      return stream;
    };
    for (const body of [endless(), Readable.toWeb(endless())]) {
      const circuit = new Client({ standalone: true }).circuit("pay");
      await assert.rejects(guardFetch(circuit)(url, { method: "POST", body, duplex: "half" }));
      assert.equal((await circuit.status()).failures, 1);
    }
  });
});

async function* rows(): AsyncGenerator<number> {
  for (let row = 1; ; row++) yield await Promise.resolve(row);
}

describe("SDKs", () => {
  const api = createServer(({ url }, response) => {
    response.writeHead(url === "/models/good" ? 200 : 429, {
      "Content-Type": "application/json",
      Connection: "close",
    });
    response.end(JSON.stringify({ id: "good", error: { message: "the IBAN of a customer" } }));
  });
  const sdk = listen(api).then(
    (address) => new OpenAI({ baseURL: `http://${address}`, apiKey: "key", maxRetries: 0 }),
  );
  const circuitWith = (policy: Policy): Circuit =>
    new Client({ standalone: true }).circuit("pay", { policy });

  test("the caller gets the function's own result", async () => {
    const [circuit, { models }] = [circuitWith({}), await sdk];
    assert.equal((await circuit.call(() => models.retrieve("good"))).id, "good");
    const generator = rows();
    for (const value of [1, 2]) {
      assert.equal(await circuit.call(() => generator), generator);
      assert.deepEqual([Object.keys(generator), (await generator.next()).value], [[], value]);
    }
    // The second call has returned a generator that had started.
    assert.equal((await circuit.status()).successes, 2);
  });

  test("a rule matches by the type of an error and by its status", async () => {
    const { models } = await sdk;
    const missing = Object.assign(new Error("no key"), {
      name: "NoSuchKey",
      $metadata: { httpStatusCode: 404 },
    });
    const refused = new TypeError("fetch failed", { cause: { code: "ECONNREFUSED" } });
    const cases: [Policy["classes"], () => Promise<unknown>, string][] = [
      [{ NoSuchKey: "ignored", 404: 1 }, () => Promise.reject(missing), "closed"],
      [{ 404: "ignored" }, () => Promise.reject(missing), "closed"],
      [{ 404: "ignored", NoSuchKey: 1 }, () => Promise.reject(missing), "closed"],
      [{ "4xx": "ignored", RateLimitError: 1 }, () => models.retrieve("bad"), "closed"],
      [{ "4xx": "ignored", 429: 1 }, () => models.retrieve("bad"), "open"],
      [{ 429: "off", RateLimitError: 1 }, () => models.retrieve("bad"), "open"],
      [{ timeout: "ignored", ECONNABORTED: 1 }, async () => http.get(await hang, { timeout: 20 }), "closed"],
      [{ RateLimitError: "ignored", 429: 1 }, () => models.retrieve("bad"), "closed"],
      [{ ECONNABORTED: "ignored" }, async () => http.get(await hang, { timeout: 20 }), "closed"],
      [{ TypeError: "ignored" }, () => Promise.reject(refused), "open"],
    ];
    for (const [classes, action, state] of cases) {
      const circuit = circuitWith({ maxAttempts: 1, classes });
      await assert.rejects(circuit.call(action));
      assert.equal(circuit.state, state, JSON.stringify(classes));
    }
  });

  test("no body of a response becomes a reason", async () => {
    const [circuit, { models }] = [circuitWith({ maxAttempts: 1 }), await sdk];
    await assert.rejects(
      circuit.call(() => models.retrieve("bad")),
      /IBAN/,
    );
    await assert.rejects(circuit.call(String), { reason: "RateLimitError: HTTP status 429" });
  });

  test("with reasons by text, an error with a status keeps its message if the network has caused it", async () => {
    const url = `http://${HOST}:${await reservePort()}`;
    const logger = { debug: String, info: String, warn: String };
    const client = new Client({ standalone: true, logger, reasons: "text" });
    const circuit = client.circuit("ledger", { policy: { maxAttempts: 1 } });
    const wrap = (cause: unknown): never => {
      throw Object.assign(new Error("no ledger", { cause }), { status: 500 });
    };
    await assert.rejects(circuit.call(() => fetch(url).catch(wrap)));
    await assert.rejects(circuit.call(String), { reason: "Error: no ledger: fetch failed" });
    await circuit.reset();
    await assert.rejects(circuit.call(async () => (await sdk).models.retrieve("bad").catch(wrap)));
    await assert.rejects(circuit.call(String), { reason: "Error: HTTP status 500" });
  });
});

describe("pools", () => {
  /** A database that accepts connections and never answers. */
  async function silent(t: TestContext): Promise<{ host: string; port: number }> {
    const sockets: Socket[] = [];
    const database = createTcpServer((socket) => sockets.push(socket.on("error", String)));
    const address = await listen(database);
    t.after(() => [database.close(), ...sockets.map((socket) => socket.destroy())]);
    return { host: HOST, port: Number(address.split(":")[1]) };
  }

  test("the timeout of pg's pool is ignored only if a call has succeeded meanwhile", async (t) => {
    const pool = new Pool({ ...(await silent(t)), max: 1 });
    // This attempt has no time limit, so it keeps the only place.
    pool.connect().catch(String);
    pool.options.connectionTimeoutMillis = 20;
    const circuit = new Client({ standalone: true }).circuit("db", { policy: { classes: { Error: 1 } } });
    const query = (): Promise<void> =>
      assert.rejects(awaited(circuit.call(() => pool.query("select 1"))), /timeout exceeded/);
    await Promise.all([query(), circuit.call(String)]);
    assert.deepEqual([circuit.state, (await circuit.status()).ignored], ["closed", 1]);
    await query();
    assert.equal(circuit.state, "open");
  });

  test("the refusals of mysql2's pool are ignored", async (t) => {
    for (const options of [{ waitForConnections: false }, { queueLimit: 1 }]) {
      const pool = createPool({ ...(await silent(t)), connectionLimit: 1, connectTimeout: 0, ...options });
      for (let held = 0; held < 2; held++) pool.getConnection().catch(String);
      await areIgnored((circuit) => circuit.call(() => pool.query("select 1")));
      pool.end().catch(String);
    }
  });
});

test("a generator that fails after it has handled the error of its consumer is a failure", async () => {
  const circuit = new Client({ standalone: true }).circuit("pay");
  const generator = await circuit.call(async function* () {
    try {
      yield 1;
    } finally {
      await http.get(`${await origin}/503`);
    }
  });
  await generator.next();
  await assert.rejects(generator.throw(new Error("the disk is full")), /503/);
  assert.equal((await circuit.status()).failures, 1);
});

test("other breakers, and the errors of a consumer, are ignored", async () => {
  const [open, full] = [
    new Opossum(() => Promise.resolve()),
    new Opossum(() => new Promise(String), { capacity: 1, timeout: false }),
  ];
  open.open();
  void full.fire();
  const disk = new Writable({
    objectMode: true,
    write: (_row, _, done) => done(new Error("the disk is full")),
  });
  await areIgnored(
    (circuit) => circuit.call(() => open.fire()),
    (circuit) => circuit.call(() => full.fire()),
    async (circuit) => {
      const source = Readable.from(await circuit.call(rows));
      const closed = new Promise((resolve) => source.on("close", resolve));
      await pipeline(source, disk).finally(() => closed);
    },
  );
  for (const breaker of [open, full]) breaker.shutdown();
});

test("gRPC codes are classes, and only the caller's cancellation is ignored", async (t) => {
  const service = new grpc.Server();
  const [encode, decode] = [(code: number) => Buffer.of(code), (bytes: Buffer) => bytes.readUInt8()];
  // The request is the code of the answer. OK is never answered.
  const answer: grpc.handleUnaryCall<grpc.status, number> = ({ request }, done) => {
    if (request !== grpc.status.OK) done({ code: request, details: "from the server" });
  };
  service.register("/pay/Pay", answer, encode, decode, "unary");
  const port = await new Promise<number>((resolve) => {
    service.bindAsync(`${HOST}:0`, grpc.ServerCredentials.createInsecure(), (_, bound) => resolve(bound));
  });
  const channel = new grpc.Client(`${HOST}:${port}`, grpc.credentials.createInsecure(), {
    "grpc.enable_http_proxy": 0,
  });
  t.after(() => [channel.close(), service.forceShutdown()]);
  function pay(code: grpc.status, options: grpc.CallOptions = {}, cancels = false): Promise<unknown> {
    return new Promise((_, reject) => {
      const call = channel.makeUnaryRequest("/pay/Pay", encode, decode, code, options, reject);
      if (cancels) call.cancel();
    });
  }
  await failsAs("NOT_FOUND", (circuit) => circuit.call(() => pay(grpc.status.NOT_FOUND)));
  await failsAs("CANCELLED", (circuit) => circuit.call(() => pay(grpc.status.CANCELLED)));
  // A server of grpc-js resets a call at its deadline, which can come just before that of the client.
  const silent = await listen(createTcpServer((socket) => socket.on("error", String).resume()));
  const hanging = new grpc.Client(silent, grpc.credentials.createInsecure(), { "grpc.enable_http_proxy": 0 });
  t.after(() => hanging.close());
  const late = (): Promise<unknown> =>
    new Promise((_, reject) => {
      hanging.makeUnaryRequest("/pay/Pay", encode, decode, 0, { deadline: Date.now() + 20 }, reject);
    });
  await failsAs("timeout", (circuit) => circuit.call(late));
  await areIgnored((circuit) => circuit.call(() => pay(grpc.status.OK, {}, true)));
});
