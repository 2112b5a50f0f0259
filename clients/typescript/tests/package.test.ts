/** The tarball runs the examples of the README outside the checkout, against a real node. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { before, test } from "node:test";
import { promisify } from "node:util";

import { VERSION } from "../src/cluster.js";
import { Cluster, temporaryFolder, until } from "./support.js";

const source = join(__dirname, "../..");
const readme = readFileSync(join(source, "README.md"), "utf8");
const examples = Array.from(readme.matchAll(/```js\n(.*?)```/gs), ([, code = ""]) => code);
const folder = temporaryFolder();
let cluster: Cluster;

async function run(command: string, args: string[], cwd = folder): Promise<string> {
  // With NODE_TEST_CONTEXT, the tests of the README would report to this runner.
  const env = { ...process.env, ...cluster.environment, BRAMA_TIMEOUT: "40s", NODE_TEST_CONTEXT: undefined };
  return (await promisify(execFile)(command, args, { cwd, env, timeout: 300_000 })).stdout;
}

function runProgram(file: string, code: string): Promise<string> {
  writeFileSync(join(folder, file), code);
  return run(process.execPath, [file]);
}

before(async () => {
  cluster = await Cluster.start();
  const tarball = await run("npm", ["pack", "--silent", "--pack-destination", folder], source);
  assert.equal(tarball.trim(), `brama-client-${VERSION}.tgz`);
  writeFileSync(join(folder, "package.json"), "{}");
  await run("npm", ["install", "--offline", "--no-audit", "--no-fund", `./${tarball.trim()}`]);
});

test("the first example protects a call, and reports it when it ends", async () => {
  const [first = ""] = examples;
  assert(first.trim().split("\n").length <= 5);
  // On a busy machine, the node can need more than the second that a process waits at its end.
  await until(async () => {
    assert.equal(await runProgram("first.mjs", first), "charged 100\n");
    return !!(await cluster.circuit("payments"))?.totals.successes;
  });
  assert.equal((await cluster.circuit("payments"))?.policy.max_attempts, 3);
});

test("all examples run", async () => {
  assert.match(await runProgram("all.mjs", examples.join("\n")), /pass 1\n/);
  assert.equal((await cluster.circuit("payments"))?.state, "closed");
});

test("require, import and bundlers get the same exports", async () => {
  const code = `
    const required = require("brama-client");
    Promise.all([import("brama-client"), import("./node_modules/brama-client/dist/module/index.js")]).then(
      ([imported, bundled]) => {
        const names = Object.keys(required).sort();
        console.log(names.every((name) => imported[name] === required[name]), names.join() === Object.keys(bundled).join());
      },
    );`;
  assert.equal(await runProgram("exports.cjs", code), "true true\n");
});

test("the declarations type a strict program", async () => {
  const code = `
    import { CircuitBreaker } from "brama-client";
    const breaker = CircuitBreaker.withSignal(async (_signal, id: number) => \`\${id}\`, { name: "pay" });
    export const text: Promise<string> = breaker.fallback((id) => id.toFixed()).fire(1);
    breaker.on("reject", (error) => error.retryAfter);
    // @ts-expect-error The arguments are those of the action.
    breaker.fire("1");`;
  for (const file of ["program.mts", "program.cts"]) writeFileSync(join(folder, file), code);
  const modules = join(source, "node_modules");
  const types = ["--lib", "es2022", "--types", "node", "--typeRoots", join(modules, "@types")];
  const options = ["--strict", "--noEmit", "--module", "node16", "--skipDefaultLibCheck", ...types];
  await run(process.execPath, [
    join(modules, "typescript/bin/tsc"),
    ...options,
    "program.mts",
    "program.cts",
  ]);
});
