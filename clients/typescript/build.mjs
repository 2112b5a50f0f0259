// Compiles the package into dist/. `npm pack` runs this.
//
// Node.js gets one CommonJS copy for both `import` and `require`, so `instanceof` works between
// them. Bundlers get ES modules.

import { execSync } from "node:child_process";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { stderr } from "node:process";

/** @param {string} command */
function run(command) {
  // The standard output of `npm pack` is the name of the tarball.
  execSync(command, { stdio: ["ignore", stderr, stderr] });
}

if (!existsSync("node_modules/typescript")) {
  run("npm ci --include=dev --dry-run=false --ignore-scripts --no-audit --no-fund");
}
const tsc = "node node_modules/typescript/bin/tsc --project tsconfig.package.json";
rmSync("dist", { recursive: true, force: true });
run(`${tsc} --outDir dist/node --declaration`);
run(`${tsc} --outDir dist/module --module es2022 --moduleResolution bundler`);
writeFileSync("dist/module/package.json", '{ "type": "module", "sideEffects": false }\n');
