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
   * @param {(update: Update) => void} receive Called at most once a frame. A hidden tab has no frames.
   * @param {(update: Update) => void} receiveAtOnce Called for each update.
   */
  constructor(receive, receiveAtOnce) {
    this.#port = startWorker();
    this.#port.onmessage = ({ data }) => {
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

  /** @param {Partial<Request>} change */
  #send(change) {
    this.#request = { ...this.#request, ...change };
    this.#port.postMessage(this.#request);
  }
}

/** @returns {MessagePort | Worker} */
function startWorker() {
  const url = new URL("./worker.js", import.meta.url);
  if (!("SharedWorker" in globalThis)) return new Worker(url, { type: "module" });
  const { port } = new SharedWorker(url, { type: "module" });
  port.start();
  return port;
}
