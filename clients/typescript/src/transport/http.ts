/**
 * HTTP/1.1 on one socket.
 *
 * Packages for proxies, tracing and mocks patch `node:http`. They can replace the agent that has
 * the TLS socket, and so send the token in clear text. The client therefore writes to the socket.
 */

import type { Socket } from "node:net";
import { StringDecoder } from "node:string_decoder";

import { Signal } from "../base/time.js";

/** The limit of a line, and of all headers of a response. It leaves room above 64 KiB. */
const MAX_HEAD = 128 << 10;

export interface HttpRequest {
  /** The node, as `host:port`. */
  readonly authority: string;
  readonly path: string;
  readonly token: string;
  /** JSON for a POST. Without it, the request is a GET. */
  readonly body: string | undefined;
}

export interface HttpResponse {
  readonly status: number;
  /** The caller must read the body to its end before the next request. */
  readonly body: AsyncIterable<string>;
}

/** A link sends one request at a time. The owner sets a deadline by destroying the socket. */
export class HttpLink {
  private unread: Buffer = Buffer.alloc(0);
  private closed = false;
  private readonly arrival = new Signal();

  constructor(readonly socket: Socket) {
    socket.on("data", (chunk: Buffer) => {
      this.unread = this.unread.length === 0 ? chunk : Buffer.concat([this.unread, chunk]);
      if (this.unread.length > MAX_HEAD) socket.pause();
      this.arrival.notify();
    });
    socket.on("close", () => {
      this.closed = true;
      this.arrival.notify();
    });
  }

  /** Whether the link can take another request. */
  get isIdle(): boolean {
    return this.socket.writable && this.unread.length === 0;
  }

  async send({ authority, path, token, body }: HttpRequest): Promise<HttpResponse> {
    const head = [`${body === undefined ? "GET" : "POST"} ${path} HTTP/1.1`, `Host: ${authority}`];
    if (token) head.push(`Authorization: Bearer ${token}`);
    if (body !== undefined) {
      head.push("Content-Type: application/json", `Content-Length: ${Buffer.byteLength(body)}`);
    }
    this.socket.write(`${head.join("\r\n")}\r\n\r\n${body ?? ""}`);
    for (;;) {
      const [, minor, status] = /^HTTP\/1\.([01]) (\d{3})\b/.exec(await this.line()) ?? [];
      if (!status) throw new Error("the response is not HTTP/1.1. If the node uses TLS, set BRAMA_CA");
      const headers = await this.headers();
      if (minor === "0") headers.set("connection", "close");
      if (status === "204" || status === "304") headers.set("content-length", "0");
      if (!status.startsWith("1")) return { status: Number(status), body: this.body(headers) };
    }
  }

  /** Reads the headers. Their names and values are in lower case. */
  private async headers(): Promise<Map<string, string>> {
    const headers = new Map<string, string>();
    let size = 0;
    for (let line = await this.line(); line; line = await this.line()) {
      size += line.length;
      if (size > MAX_HEAD) throw new Error("the headers are too long");
      const [name = "", value = ""] = line.toLowerCase().split(":", 2);
      headers.set(name, value.trim());
    }
    return headers;
  }

  private async *body(headers: Map<string, string>): AsyncGenerator<string> {
    const decoder = new StringDecoder();
    const length = headers.get("content-length");
    if (headers.get("transfer-encoding")?.endsWith("chunked")) {
      for (let size = await this.chunkSize(); size > 0; size = await this.chunkSize()) {
        yield* this.text(size, decoder);
        if (await this.line()) throw new Error("a chunk is longer than its size");
      }
      await this.headers();
    } else {
      if (length !== undefined && !/^\d{1,15}$/.test(length)) throw new Error("invalid Content-Length");
      yield* this.text(Number(length ?? Infinity), decoder);
    }
    if (headers.get("connection")?.includes("close")) this.socket.destroy();
  }

  private async chunkSize(): Promise<number> {
    const digits = /^[\da-f]{1,12}\b/i.exec(await this.line())?.[0];
    if (!digits) throw new Error("a chunk has no size");
    return parseInt(digits, 16);
  }

  /** An infinite `size` reads until the peer closes the connection. */
  private async *text(size: number, decoder: StringDecoder): AsyncGenerator<string> {
    for (let left = size; left > 0;) {
      if (this.unread.length > 0) {
        const bytes = this.take(Math.min(left, this.unread.length));
        left -= bytes.length;
        yield decoder.write(bytes);
      } else if (size === Infinity && this.closed && this.socket.readableEnded) {
        return;
      } else {
        await this.more();
      }
    }
  }

  private async line(): Promise<string> {
    for (let searched = 0; ; await this.more()) {
      const end = this.unread.indexOf(10, searched);
      if (end >= 0)
        return this.take(end + 1)
          .toString("latin1")
          .trimEnd();
      searched = this.unread.length;
      if (searched > MAX_HEAD) throw new Error("a line of the response is too long");
    }
  }

  private take(size: number): Buffer {
    const bytes = this.unread.subarray(0, size);
    this.unread = this.unread.subarray(size);
    return bytes;
  }

  private async more(): Promise<void> {
    if (this.closed) throw this.socket.errored ?? new Error("the connection was closed");
    this.socket.resume();
    await this.arrival.wait();
  }
}
