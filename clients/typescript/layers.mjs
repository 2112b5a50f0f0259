// The layers of src/, and the ESLint rules that let a layer import only those below it.

/** The modules and globals that open sockets. */
const NETWORK = ["dgram", "dns", "http", "http2", "https", "net", "tls"];
const NETWORK_GLOBALS = ["fetch", "WebSocket", "EventSource"];
/** The modules that start threads or processes. */
const THREADS = ["child_process", "cluster", "worker_threads"];

/** The layers from the lowest, each with the layers that it may import. */
const LAYERS = {
  // Clock, stalls, log, settings and the messages of the protocol. It knows no circuit.
  // The public errors, options and policy are here, because all layers need them.
  base: [],
  // Turns an error or a result into outcome, class, reason and facts. It knows no circuit.
  outcome: ["base"],
  // Decides about the calls of one circuit, and counts them.
  admission: ["base", "outcome"],
  // Connections, TLS and the choice of a node. It knows no circuit. Only this layer has sockets.
  transport: ["base"],
  // Watches views, sends reports, registers and asks for permits. It does not know how a program
  // guards its work.
  session: ["base", "outcome", "admission", "transport"],
  // The private parts of the public API. The public files in src/ itself may import each layer.
  api: ["base", "outcome", "admission", "transport", "session"],
};

/** @param {string} layer @param {string[]} lower @param {boolean} inSubfolder */
function rulesOf(layer, lower, inSubfolder) {
  const [own, top] = inSubfolder ? ["\\.\\.?", "\\.\\./\\.\\."] : ["\\.", "\\.\\."];
  const folders = [own, ...lower.map((name) => `${top}/${name}`)];
  const modules = layer === "transport" ? THREADS : [...NETWORK, ...THREADS];
  // These patterns also apply to `import type` and to `export .. from`.
  const patterns = [
    {
      regex: `^(?!node:|(${folders.join("|")})(/[\\w-]+)+\\.js$)`,
      message: `The layer ${layer} may import only ${[layer, ...lower].join(", ")}. See layers.mjs.`,
    },
    {
      regex: `^node:(${modules.join("|")})(/|$)`,
      message: "Only transport opens sockets, and no layer starts threads.",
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

export const layers = Object.entries(LAYERS).flatMap(([layer, lower]) => [
  { files: [`src/${layer}/*`], rules: rulesOf(layer, lower, false) },
  { files: [`src/${layer}/*/**`], rules: rulesOf(layer, lower, true) },
]);
