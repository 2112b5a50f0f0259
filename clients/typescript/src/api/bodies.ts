/**
 * Follows the body of a `fetch` response. A web stream cannot be observed from outside, so the
 * response gets a body that passes each chunk on. The caller keeps the same response object.
 */

import { isErrored } from "node:stream";
import { ReadableStream, type ReadableStreamDefaultReader, type UnderlyingSource } from "node:stream/web";

import { attempt } from "../base/errors.js";
import { define } from "../base/fields.js";
import { nextTurn } from "../base/time.js";
import type { Stream } from "./stream.js";

const BODY = [
  "body",
  "bodyUsed",
  "clone",
  "arrayBuffer",
  "blob",
  "bytes",
  "formData",
  "json",
  "text",
  "textStream",
];
const HEAD = ["url", "type", "redirected", "status", "statusText", "ok", "headers"];

/** `fetch` frees the connection of a body that is garbage, but not of one that has our reader. */
const dropped = new FinalizationRegistry<ReadableStreamDefaultReader>((reader) => {
  reader.cancel().catch(() => undefined);
});

/** Returns the function that follows the result, if that is a good response with an unread body. */
export function bodyFollowerOf(result: object): ((stream: Stream) => Promise<void>) | undefined {
  try {
    if ((result as { [Symbol.toStringTag]?: unknown })[Symbol.toStringTag] !== "Response") return undefined;
    const response = result as Response;
    const { body, bodyUsed, status } = response;
    if (!(body instanceof ReadableStream) || body.locked || bodyUsed || status >= 400) return undefined;
    // A method that the program has put on the response can depend on the original body.
    if (!Object.isExtensible(result) || Object.keys(result).some((key) => BODY.includes(key)))
      return undefined;
    return (stream) => follow(response, body, stream);
  } catch {
    // A proxy or a getter has thrown.
    return undefined;
  }
}

/**
 * No closure in here may refer to `response` or `body`, or a pending read would keep them alive.
 */
async function follow(response: Response, source: ReadableStream<unknown>, stream: Stream): Promise<void> {
  const hasBytes = attempt(() => (source.getReader({ mode: "byob" }).releaseLock(), true));
  const passing = {
    type: hasBytes && "bytes",
    async pull(controller: ReadableByteStreamController): Promise<void> {
      const isLate = isErrored(source);
      const { done, value } = await stream.read(() => ahead.shift() ?? reader.read(), { isLate });
      if (!done) return controller.enqueue(value as Uint8Array<ArrayBuffer>);
      controller.close();
      controller.byobRequest?.respond(0);
    },
    cancel(reason: unknown): Promise<void> {
      stream.leave();
      return reader.cancel(reason);
    },
  };
  // Without a queue, `pull` runs only while the reader waits.
  const body = new ReadableStream(passing as UnderlyingSource, { highWaterMark: 0 });
  if (!replaceBody(response, body)) return stream.end("success");
  const reader = source.getReader();
  dropped.register(body, reader);
  // These two reads find the first chunk and the end of a short body, even if nobody reads it.
  const ahead = [reader.read(), reader.read()];
  const isComplete = Promise.all(ahead).then(
    (results) => results.some(({ done }) => done),
    () => false,
  );
  // Most bodies arrive with their headers. Such a call is no stream, and ends before it returns.
  if (await Promise.race([isComplete, nextTurn()])) return stream.end("success");
  stream.handOver({ isLazy: false, cancel: (error) => reader.cancel(error) });
  // An error counts only when a reader gets it.
  for (const read of ahead)
    read.then(
      ({ done }) => stream.error ?? (done ? stream.end("success") : stream.item()),
      () => undefined,
    );
}

/** Returns false, and changes nothing, if the response's class has no standard constructor. */
function replaceBody(response: Response, body: ReadableStream): boolean {
  const Type = response.constructor as typeof Response;
  const holder = attempt(() => new Type(body, { headers: response.headers }));
  if (holder?.body !== body) return false;
  borrow(response, withClonesOf(response, holder), BODY);
  return true;
}

/** Gives the clones of `holder` the attributes of `response`, which no constructor accepts. */
function withClonesOf(response: Response, holder: Response): Response {
  const clone = holder.clone.bind(holder);
  define(holder, "clone", () => withClonesOf(response, borrow(clone(), response, HEAD)));
  return holder;
}

function borrow(target: Response, owner: Response, names: string[]): Response {
  for (const name of names.filter((each) => each in owner)) {
    const get = (): unknown => Reflect.get(owner, name);
    const member = get();
    if (typeof member === "function") define(target, name, member.bind(owner));
    else Reflect.defineProperty(target, name, { get, configurable: true });
  }
  return target;
}
