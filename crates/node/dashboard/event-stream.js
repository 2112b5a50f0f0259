// Reads server-sent events with `fetch`. The browser's EventSource hides why a node refuses a
// stream, and dispatches each event on its own, which is slow when there are many.

/**
 * @typedef {{ type: string, id: string, data: any }} ServerEvent `type` is `message` if the node
 *   does not name one.
 */

/**
 * Reads until the stream ends.
 * @param {ReadableStream<Uint8Array>} body
 * @param {(events: ServerEvent[]) => void} receive Gets all events that arrived together. Also
 *   called without events, when only a sign of life arrived.
 */
export async function readEvents(body, receive) {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let rest = "";
  for (;;) {
    const { value, done } = await reader.read();
    if (done) return;
    rest += decoder.decode(value, { stream: true });
    const end = rest.lastIndexOf("\n\n");
    const complete = end < 0 ? "" : rest.slice(0, end);
    if (end >= 0) rest = rest.slice(end + 2);
    receive(complete.split("\n\n").flatMap(parse));
  }
}

/**
 * The event in a block of lines; none if the block is a comment.
 * @param {string} block
 * @returns {ServerEvent[]}
 */
function parse(block) {
  const event = { type: "message", id: "", data: undefined };
  for (const line of block.split("\n")) {
    const colon = line.indexOf(":");
    const value = line.slice(colon + 1).trimStart();
    const field = line.slice(0, colon);
    if (field === "data") event.data = JSON.parse(value);
    else if (field === "event") event.type = value;
    else if (field === "id") event.id = value;
  }
  return event.data === undefined ? [] : [event];
}
