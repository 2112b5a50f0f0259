// This tab's connection to the worker, which follows the circuits.

/** @typedef {import("./worker.js").Request} Request */
/** @typedef {import("./worker.js").Update} Update */

export class Live {
  /** @type {Request} */
  #request = { view: null, names: [], visible: !document.hidden, paused: false };
  /** What arrived since the last frame. @type {Update | null} */
  #update = null;
  #port;

  /**
   * @param {string} session Its id. Only the tabs of one session share a worker.
   * @param {object} listeners
   * @param {(update: Update) => void} listeners.receive Called at most once a frame. A hidden tab
   *   has no frames.
   * @param {(update: Update) => void} listeners.receiveAtOnce Called for each update.
   * @param {() => void} listeners.onEnd Called when the worker has ended with its session.
   */
  constructor(session, { receive, receiveAtOnce, onEnd }) {
    this.#port = startWorker(session);
    this.#port.onmessage = ({ data }) => {
      if (data === "end") {
        onEnd();
        return;
      }
      receiveAtOnce(data);
      if (!this.#update) {
        requestAnimationFrame(() => {
          const update = this.#update;
          this.#update = null;
          if (update) receive(update);
        });
      }
      this.#update = { ...this.#update, ...data };
    };
    document.addEventListener("visibilitychange", () => this.#send({ visible: !document.hidden }));
    addEventListener("pagehide", () => this.#send({ closed: true }));
    addEventListener("pageshow", () => this.#send({ closed: false }));
    this.#send({});
  }

  /** @param {Request["view"]} view */
  show(view) {
    this.#send({ view });
  }

  /** Asks for the health of these circuits. @param {Request["names"]} names */
  ask(names) {
    this.#send({ names });
  }

  /** @param {boolean} paused */
  pause(paused) {
    this.#send({ paused });
  }

  /** Ends the worker, for all of its tabs. */
  end() {
    this.#port.postMessage("end");
  }

  /** Takes no more updates. */
  close() {
    this.#port.onmessage = null;
  }

  /** @param {Partial<Request>} change */
  #send(change) {
    this.#request = { ...this.#request, ...change };
    this.#port.postMessage(this.#request);
  }
}

/**
 * @param {string} name
 * @returns {MessagePort | Worker}
 */
function startWorker(name) {
  const url = new URL("./worker.js", import.meta.url);
  if (!("SharedWorker" in globalThis)) return new Worker(url, { type: "module", name });
  const { port } = new SharedWorker(url, { type: "module", name });
  port.start();
  return port;
}
