// Compiles the package into dist/ of the current folder. `npm pack` runs this here. For an
// installation from a git URL, npm runs it at the top of the repository.
//
// The package is CommonJS, which serves both `import` and `require`. Node.js could also `require`
// an ES module, but Jest cannot by default.

import { execFileSync, execSync } from "node:child_process";
import { existsSync, rmSync } from "node:fs";
import { execPath, stderr } from "node:process";
import { fileURLToPath, URL } from "node:url";

// The standard output of `npm pack` is the name of the tarball.
const quiet = { stdio: ["ignore", stderr, stderr] };
const project = fileURLToPath(new URL("tsconfig.package.json", import.meta.url));

if (!existsSync("node_modules/typescript")) {
  const command = existsSync("package-lock.json") ? "ci" : "install --no-package-lock";
  const local = "--include=dev --global=false --dry-run=false";
  execSync(`npm ${command} ${local} --ignore-scripts --no-audit --no-fund`, quiet);
}
rmSync("dist", { recursive: true, force: true });
const options = ["--project", project, "--outDir", "dist", "--declaration"];
execFileSync(execPath, ["node_modules/typescript/bin/tsc", ...options], quiet);
