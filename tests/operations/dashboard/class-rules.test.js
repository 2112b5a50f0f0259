// The forms change the rules for error classes that the user names, and no others.

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";

import { keepPictures, startBrowser } from "./browser.js";
import { Cluster, PATIENCE_MS } from "./cluster.js";

const LEVEL_7 = fileURLToPath(new URL("../../conformance/level-7.backup", import.meta.url));
const IGNORED = { ignored: true };
const FIELD = "Rules for error classes";

/** @type {import("playwright-core").Browser} */
let browser;

before(async () => {
  browser = await startBrowser();
});

after(() => browser?.close());

for (const backup of [undefined, LEVEL_7]) {
  describe(backup ? "a cluster that replaces all rules" : "a cluster that merges rules", () => {
    /** @type {Cluster} */
    let cluster;
    /** @type {import("playwright-core").Page} */
    let page;

    before(async () => {
      cluster = await Cluster.start(undefined, { size: 1, backup });
      page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
      page.setDefaultTimeout(PATIENCE_MS);
    });

    after(() => cluster?.stop());

    /** @param {string} identifier @param {object} rules */
    const register = (identifier, rules) => cluster.register({ identifier }, { policy: { classes: { rules } } });
    /** @param {string} identifier */
    const rulesOf = async (identifier) => (await cluster.request("GET", `/v1/circuits/${identifier}/policy`)).policy.classes;

    /** Opens a dialog, and returns its field for the rules. @param {string} path @param {string} button */
    async function field(path, button) {
      await page.goto(cluster.nodes[0].url + path);
      await page.getByRole("button", { name: button }).click();
      if (path.includes("search")) await page.getByLabel("Change", { exact: true }).selectOption("configure");
      await page.locator("details", { hasText: FIELD }).evaluate((details) => details.setAttribute("open", ""));
      return page.getByLabel(FIELD);
    }

    async function confirm() {
      await page.locator("dialog button.primary").click();
      await page.getByRole("dialog").waitFor({ state: "detached" });
    }

    /** @param {string} identifier @param {(text: string) => string | Promise<string>} change */
    async function edit(identifier, change) {
      const input = await field(`/circuit?identifier=${identifier}`, "Change policy...");
      await input.fill(await change(await input.inputValue()));
      await keepPictures(page, "class-rules");
      await confirm();
      return rulesOf(identifier);
    }

    test("spaces around the equals sign belong to no class", async () => {
      await cluster.register({ identifier: "spaces" });
      assert.deepEqual(await edit("spaces", () => "404 = ignored , bad gateway =2"), { 404: IGNORED, "bad gateway": { max_attempts: 2 } });
    });

    test("a deleted rule goes, and no other", async () => {
      const odd = { "404 ": IGNORED, "a,b": IGNORED, "\\u{41}": IGNORED };
      await register("deleted", { ...odd, 404: IGNORED, 410: IGNORED });
      const rules = await edit("deleted", async (text) => {
        // Somebody else adds a rule while the dialog is open.
        const all = { ...(backup && (await rulesOf("deleted"))), 429: IGNORED };
        await cluster.request("PATCH", "/v1/circuits/deleted/policy", { policy: { classes: { rules: all } } });
        return text.replace("404=ignored, ", "");
      });
      assert.deepEqual(rules, { ...odd, 410: IGNORED, 429: IGNORED });
      assert.deepEqual(await edit("deleted", () => ""), {});
    });

    test("inherited rules stay, unless the user deletes them", async (t) => {
      const profile = (/** @type {object} */ rules) =>
        cluster.request("PUT", "/v1/profiles/base", { policy: { classes: { rules } }, bindings: [{ identifier: "heir" }] });
      await profile({ 404: IGNORED, 410: IGNORED });
      t.after(() => cluster.request("DELETE", "/v1/profiles/base"));
      await cluster.register({ identifier: "heir" });
      assert.deepEqual(await edit("heir", (text) => `${text.replace("404=ignored, ", "")}, 503=2`), { 410: IGNORED, 503: { max_attempts: 2 } });
      await profile({ 404: IGNORED, 410: { max_attempts: 9 } });
      if (!backup) assert.deepEqual((await rulesOf("heir"))[410], { max_attempts: 9 }, "an untouched rule still follows its profile");
      assert.deepEqual(await edit("heir", () => "inherit"), { 404: IGNORED, 410: { max_attempts: 9 } });
    });

    test("a change of several circuits removes only the rules that it names", async () => {
      await register("several", { 404: IGNORED, 410: IGNORED });
      const input = await field("/?search=several", "Change several...");
      await input.fill("404=none, 503=ignored");
      if (backup) {
        await page.getByText('begin them with "none, "').waitFor();
        await input.fill("none, 410=ignored, 503=ignored");
      }
      await page.getByRole("button", { name: "Change the policy of 1 circuit" }).waitFor();
      await confirm();
      assert.deepEqual(await rulesOf("several"), { 410: IGNORED, 503: IGNORED });
    });
  });
}
