// The rooms of src/, and the rules of ESLint that keep each import from running upward.

/** The modules and globals that open sockets. */
const NETWORK = ["dgram", "dns", "http", "http2", "https", "net", "tls"];
const NETWORK_GLOBALS = ["fetch", "WebSocket", "EventSource"];
/** The modules that start threads or processes. */
const THREADS = ["child_process", "cluster", "worker_threads"];

/** The rooms from the lowest, each with the rooms that it may import. */
const ROOMS = {
  // Clock, stalls, log, settings and the messages of the protocol. It knows no circuit.
  // The public errors, options and policy are here, because all rooms need them.
  base: [],
  // Turns an error or a result into outcome, class, reason and facts. It knows no circuit.
  outcome: ["base"],
  // Decides about the calls of one circuit, and counts them.
  admission: ["base", "outcome"],
  // Connections, TLS and the choice of a node. It knows no circuit. Only this room has sockets.
  transport: ["base"],
  // Watches views, sends reports, registers and asks for permits. It does not know how a program
  // guards its work.
  session: ["base", "outcome", "admission", "transport"],
  // The private parts of the public API. The public files in src/ itself may import each room.
  api: ["base", "outcome", "admission", "transport", "session"],
};

/** @param {string} room @param {string[]} lower */
function rulesOf(room, lower) {
  const folders = ["\\.", ...lower.map((name) => `\\.\\./${name}`)];
  const modules = room === "transport" ? THREADS : [...NETWORK, ...THREADS];
  // These patterns also apply to `import type` and to `export .. from`.
  const patterns = [
    {
      regex: `^(?!node:|(${folders.join("|")})/[\\w-]+\\.js$)`,
      message: `The room ${room} may import only ${[room, ...lower].join(", ")}. See layers.mjs.`,
    },
    {
      regex: `^node:(${modules.join("|")})(/|$)`,
      message: "Only transport opens sockets, and no room starts threads.",
    },
  ];
  return {
    "no-restricted-imports": ["error", { patterns }],
    "no-restricted-globals": ["error", ...NETWORK_GLOBALS],
    "no-restricted-syntax": [
      "error",
      { selector: "ImportExpression, TSImportType", message: "Only static imports show the layers." },
    ],
  };
}

export const layers = Object.entries(ROOMS).map(([room, lower]) => ({
  files: [`src/${room}/**`],
  rules: rulesOf(room, lower),
}));
