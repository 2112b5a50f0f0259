/** The tarball runs the examples of the README outside the checkout, against a real node. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { cpSync, existsSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { before, test } from "node:test";
import { promisify } from "node:util";

import { build } from "esbuild";

import { VERSION } from "../src/session/cluster.js";
import { Cluster, readme, temporaryFolder } from "./support.js";

const source = join(__dirname, "../..");
const examples = Array.from(readme().matchAll(/```js\n(.*?)```/gs), ([, code = ""]) => code);
const folder = temporaryFolder();
let cluster: Cluster;

async function run(command: string, args: string[], cwd = folder): Promise<string> {
  // With NODE_TEST_CONTEXT, the tests of the README would report to this runner.
  const env = { ...process.env, ...cluster.environment, BRAMA_TIMEOUT: "40s", NODE_TEST_CONTEXT: undefined };
  return (await promisify(execFile)(command, args, { cwd, env, timeout: 300_000 })).stdout;
}

function runProgram(file: string, code: string, options: string[] = []): Promise<string> {
  writeFileSync(join(folder, file), code);
  return run(process.execPath, [...options, file]);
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
  assert(!existsSync(join(folder, "node_modules/@opentelemetry/api")), "the API must be optional");
  // A process waits for a second at its end. With this clock, that is enough for a busy node.
  const slowClock = join(folder, "slow-clock.cjs");
  writeFileSync(
    slowClock,
    "const real = performance.now.bind(performance); performance.now = () => real() / 40;",
  );
  assert.equal(await runProgram("first.mjs", first, ["--require", slowClock]), "charged 100\n");
  assert.equal((await cluster.circuit("payments"))?.totals.successes, 1);
  assert.equal((await cluster.circuit("payments"))?.policy.adaptive, true);
});

test("all examples run", async () => {
  symlinkSync(join(source, "node_modules/@opentelemetry"), join(folder, "node_modules/@opentelemetry"));
  const report = `
    import { createServer } from "node:http";
    const down = new Client({ standalone: true }).circuit("down");
    await down.open({ expiry: 599_999 });
    const server = createServer((request, response) => {
      down.call(String).catch((error) => unavailable(error, request, response));
    });
    await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
    const answer = await fetch("http://127.0.0.1:" + server.address().port);
    console.log("answer", answer.status, answer.headers.get("retry-after"));
    server.close();
    server.closeAllConnections();`;
  const output = await runProgram("all.mjs", [...examples, report].join("\n"));
  assert.match(output, /pass 1\n/);
  assert.match(output, /answer 503 (600|5\d\d)\n/);
  assert.equal((await cluster.circuit("payments"))?.state, "closed");
});

test("npm installs the package from a git URL", async () => {
  const [top, repository, project] = [join(source, "../.."), temporaryFolder(), temporaryFolder()];
  // A copy has the changes that are not committed, and needs no history.
  const own = ["src", "build.mjs", "package.json", "tsconfig.json", "tsconfig.package.json", ".gitignore"];
  for (const path of ["package.json", ".gitignore", ...own.map((name) => `clients/typescript/${name}`)]) {
    cpSync(join(top, path), join(repository, path), { recursive: true });
  }
  const author = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"];
  for (const command of [["init"], ["add", "."], [...author, "commit", "-m", "copy"]])
    await run("git", command, repository);
  writeFileSync(join(project, "package.json"), "{}");
  await run(
    "npm",
    ["install", "--prefer-offline", "--no-audit", "--no-fund", `git+file://${repository}`],
    project,
  );
  assert.equal(
    await run(process.execPath, ["-p", 'typeof require("brama-client").Client'], project),
    "function\n",
  );
  const [fromGit, fromTarball] = [project, folder].map((each) => {
    const read = (file: string): string =>
      readFileSync(join(each, "node_modules/brama-client", file), "utf8");
    const { name, version, exports, engines, dependencies } = JSON.parse(read("package.json")) as Record<
      string,
      unknown
    >;
    return [name, version, exports, engines, dependencies, read("dist/circuit.d.ts"), read("dist/index.js")];
  });
  assert.deepEqual(fromGit, fromTarball);
});

test("require and import get the same exports", async () => {
  const code = `
    const required = require("brama-client");
    import("brama-client").then((imported) => {
      const names = Object.keys(required);
      console.log(names.includes("Client") && names.every((name) => imported[name] === required[name]));
    });`;
  assert.equal(await runProgram("exports.cjs", code), "true\n");
});

test("a bundle runs as CommonJS, and with the banner of the reference as an ES module", async () => {
  const contents = `
    import { Client } from "brama-client";
    new Client({ standalone: true }).circuit("bundled").call(() => console.log("called"));`;
  const options = { stdin: { contents, resolveDir: folder }, bundle: true, platform: "node" } as const;
  const js = `import { createRequire } from "node:module"; const require = createRequire(import.meta.url);`;
  assert(readFileSync(join(source, "REFERENCE.md"), "utf8").includes(js));
  await build({ ...options, outfile: join(folder, "bundle.cjs") });
  await build({ ...options, outfile: join(folder, "bundle.mjs"), format: "esm", banner: { js } });
  for (const file of ["bundle.cjs", "bundle.mjs"]) {
    assert.equal(await run(process.execPath, [file]), "called\n");
  }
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
