// Compiles the package into dist/ of the current folder. `npm pack` runs this here. For an
// installation from a git URL, npm runs it at the top of the repository.
//
// Node.js gets one CommonJS copy for both `import` and `require`, so `instanceof` works between
// them. Bundlers get ES modules.

import { execFileSync, execSync } from "node:child_process";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { execPath, stderr } from "node:process";
import { fileURLToPath, URL } from "node:url";

// The standard output of `npm pack` is the name of the tarball.
const quiet = { stdio: ["ignore", stderr, stderr] };
const project = fileURLToPath(new URL("tsconfig.package.json", import.meta.url));

/** @param {string[]} options */
function compile(...options) {
  execFileSync(execPath, ["node_modules/typescript/bin/tsc", "--project", project, ...options], quiet);
}

if (!existsSync("node_modules/typescript")) {
  const command = existsSync("package-lock.json") ? "ci" : "install --no-package-lock";
  const local = "--include=dev --global=false --dry-run=false";
  execSync(`npm ${command} ${local} --ignore-scripts --no-audit --no-fund`, quiet);
}
rmSync("dist", { recursive: true, force: true });
compile("--outDir", "dist/node", "--declaration");
compile("--outDir", "dist/module", "--module", "es2022", "--moduleResolution", "bundler", "--noCheck");
writeFileSync("dist/module/package.json", '{ "type": "module", "sideEffects": false }\n');
