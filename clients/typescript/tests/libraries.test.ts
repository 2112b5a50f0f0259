/** How the errors of real libraries count. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { createServer as createTcpServer } from "node:net";
import { Readable } from "node:stream";
import { after, describe, test } from "node:test";

import * as grpc from "@grpc/grpc-js";
import axios from "axios";
import nodeFetch, { type RequestInit as NodeFetchInit } from "node-fetch";
import * as undici from "undici";

import { type Circuit, CircuitBreaker, Client, guardFetch, RejectedError } from "../src/index.js";
import { HOST, listen, until } from "./support.js";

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

/** Whether a circuit that only failures of this class open is open after the attempt. */
async function opens(errorClass: string, attempt: Attempt): Promise<boolean> {
  const policy = { maxAttempts: "off", classes: { [errorClass]: 1 } } as const;
  const circuit = new Client({ standalone: true }).circuit("pay", { policy });
  await attempt(circuit).catch(String);
  const { state, ignored } = await circuit.status();
  // A stall of the machine makes the client ignore a timeout. Nothing else may vary.
  if (ignored === 0 || circuit.gate.context.clock.stalled === 0) assert.equal(state, "open", String(attempt));
  return state === "open";
}

async function failsAs(errorClass: string, ...attempts: Attempt[]): Promise<void> {
  for (const attempt of attempts) await until(() => opens(errorClass, attempt));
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
      (circuit) => circuit.call(() => fetch(url, { signal: leaving(left) })),
      (circuit) => {
        const hideCause = (): never => assert.fail("no answer");
        const signal = leaving();
        return circuit.call(() => fetch(url, { signal }).catch(hideCause), { signal });
      },
      (circuit) => circuit.call(() => undici.fetch(url, { signal: leaving(left) })),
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
    await failsAs(
      "503",
      (circuit) => circuit.call(() => http.get(url)),
      (circuit) => circuit.call(() => undici.request(url, { throwOnError: true })),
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
