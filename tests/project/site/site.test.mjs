// The site of scripts/site, as a reader's browser sees it.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { mkdtemp, readFile, readdir, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";

import { keepPicture, startBrowser } from "../../operations/dashboard/browser.js";
import { crawl } from "./crawl.mjs";
import { serve } from "./server.mjs";

const SITE = process.env.SITE ?? assert.fail("set SITE to the site's folder, or use tests/project/site/run");
/** GitHub Pages serves a project's site below such a path. */
const PREFIX = "/some/prefix/";
/** A reader looks at this many results of a search. */
const FIRST_RESULTS = 3;

const settings = await readFile(new URL("../../../packaging/site/book.toml", import.meta.url), "utf8");
/** Each old address, and where it leads from there. */
const MOVED = [...settings.matchAll(/^"\/(.+)" = "(.+)"$/gm)].map(([, old = "", target = ""]) => ({ old, target }));

// The site must need no other host, so the browser resolves none.
const browser = await startBrowser(["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]);
after(() => browser.close());

/**
 * Opens the first page of a folder. `errors` collects failed requests and errors of scripts.
 * @param {import("node:test").TestContext} t
 * @param {{ folder?: string, prefix?: string, colorScheme?: "light" | "dark" }} [options]
 */
async function open(t, { folder = SITE, prefix = PREFIX, colorScheme = "light" } = {}) {
  const { url, close } = await serve(folder, prefix);
  const page = await browser.newPage({ colorScheme, viewport: { width: 1400, height: 1000 } });
  t.after(() => page.close().finally(close));
  page.setDefaultTimeout(120_000);
  /** @type {string[]} */
  const errors = [];
  page.on("pageerror", (error) => errors.push(`${page.url()}: ${error}`));
  page.on("response", (response) => response.ok() || errors.push(`${response.url()}: ${response.status()}`));
  page.on("request", (request) => request.url().startsWith(url) || errors.push(`${request.url()} is outside the site`));
  await page.goto(url);
  return { page, url, errors };
}

for (const prefix of ["/", PREFIX]) {
  test(`no link, anchor or picture is broken at ${prefix}`, async (t) => {
    const { page, url, errors } = await open(t, { prefix });
    const { pages, withPictures, problems } = await page.evaluate(crawl, [url]);
    assert.deepEqual(problems, []);

    const files = await readdir(SITE, { recursive: true });
    const expected = files.filter((file) => file.endsWith(".html") && !file.startsWith("reference/") && !MOVED.some(({ old }) => old === file));
    const references = existsSync(join(SITE, "reference")) ? await readdir(join(SITE, "reference")) : [];
    assert.deepEqual(expected.filter((file) => !pages.includes(url + file)), [], "no link leads to these");
    for (const language of references) {
      assert.ok(pages.some((address) => address.startsWith(`${url}reference/${language}/`)), `no link leads to ${language}`);
    }
    t.diagnostic(`${pages.length} pages, references: ${references.join(" ") || "none"}`);

    const illustrated = withPictures.filter((address) => !address.startsWith(`${url}reference/`));
    assert.ok(illustrated.includes(`${url}docs/concepts/how-it-works.html`));
    for (const address of illustrated) {
      await page.goto(address);
      const blank = await page.evaluate(() => [...document.images].filter((image) => image.naturalWidth === 0).map(({ src }) => src));
      assert.deepEqual(blank, []);
    }
    assert.deepEqual(errors, []);
  });
}

test("the site has no page that the upload to GitHub Pages leaves out", async () => {
  const files = await readdir(SITE, { recursive: true });
  assert.ok(files.includes("source/dot-github/workflows/ci.yml.html"));
  assert.deepEqual(files.filter((file) => /(^|\/)\./.test(file) && file.endsWith(".html")), []);
});

test("an old address leads to the section that has moved", async (t) => {
  const { page, url, errors } = await open(t);
  assert.ok(MOVED.length > 0);
  for (const { old, target } of MOVED) {
    // A page that has moved as a whole keeps the anchor of the address.
    const anchor = old.includes("#") ? "" : "#kept";
    const expected = new URL(target + anchor, url + old);
    await page.goto("about:blank");
    await page.goto(url + old + anchor, { waitUntil: "commit" });
    await page.waitForURL(expected.href);
    await page.waitForSelector(anchor ? "main h1" : `main [id="${expected.hash.slice(1)}"]`);
  }
  assert.deepEqual(errors, []);
});

test("the crawler finds a missing page, anchor and picture, and a link that leaves the prefix", async (t) => {
  const folder = await mkdtemp(join(tmpdir(), "site-"));
  t.after(() => rm(folder, { recursive: true }));
  await writeFile(join(folder, "index.html"), '<a href="next.html#here"></a><a href="next.html#nowhere"></a><a href="/next.html"></a>');
  await writeFile(join(folder, "next.html"), '<a id="here" href="gone.html"></a><img src="gone.png">');
  const { page, url } = await open(t, { folder });
  const { problems } = await page.evaluate(crawl, [url]);
  assert.deepEqual(
    problems.map((problem) => problem.replaceAll(url, "").replace(new URL(url).origin, "")),
    [": /next.html", ": next.html#nowhere", "next.html: gone.html", "next.html: gone.png"],
  );
});

test("a search finds the recipe", async (t) => {
  const { page, url, errors } = await open(t);
  await page.click("#mdbook-search-toggle");
  // The field is ready when the index has been loaded.
  await page.waitForSelector("#mdbook-searchbar-outer:not(.searching)");
  const results = page.locator("#mdbook-searchresults a");
  for (const [words, recipe] of [
    ["duplicate key", "docs/guide/databases.html"],
    ["Kafka", "docs/guide/queues.html"],
    ["PHP", "docs/guide/proxy.html"],
    ["Retry-After", "docs/guide/streams.html"],
  ]) {
    // mdBook searches when a key is released.
    await page.fill("#mdbook-searchbar", words);
    await page.keyboard.press("End");
    await page.waitForSelector(`#mdbook-searchresults-header:has-text("'${words}'")`);
    await keepPicture(page, `search-${words}`);

    const addresses = await results.evaluateAll((links) => links.map((link) => /** @type {HTMLAnchorElement} */ (link).href));
    const rank = addresses.findIndex((address) => address.startsWith(url + recipe));
    assert.ok(rank >= 0 && rank < FIRST_RESULTS, `"${words}" finds:\n${addresses.join("\n")}`);
    t.diagnostic(`"${words}": result ${rank + 1} of ${addresses.length}`);
  }
  await results.and(page.locator('[href*="streams.html"]')).first().click();
  await page.waitForSelector("main h1:has-text('rate limits')");
  assert.deepEqual(errors, []);
});

for (const [colorScheme, theme] of /** @type {const} */ ([["light", "light"], ["dark", "navy"]])) {
  test(`the sidebar leads through the manual in the ${colorScheme} theme`, async (t) => {
    const { page, errors } = await open(t, { colorScheme });
    assert.ok(await page.evaluate((theme) => document.documentElement.classList.contains(theme), theme));
    await keepPicture(page, `${colorScheme}-home`);
    const titles = process.env.SCREENSHOTS ? ["How it works", "Databases and caches", "Rust", "Benchmarks"] : ["How it works"];
    for (const title of titles) {
      await page.locator("#mdbook-sidebar").getByRole("link", { name: title, exact: true }).click();
      await page.waitForSelector(`main h1:has-text("${title}")`);
      await keepPicture(page, `${colorScheme}-${title}`);
    }
    assert.deepEqual(errors, []);
  });
}
