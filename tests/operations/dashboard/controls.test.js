// Each control works with a mouse and with the keyboard, on a laptop and on a phone. The clicks go
// to positions, so a covered control fails.

import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, describe, test } from "node:test";

import { SCREENS, clickAt, keepPicture, startBrowser } from "./browser.js";
import { Cluster, PATIENCE_MS } from "./cluster.js";

const LONG = "https://payments.internal.example.com/api/v2/merchants/settlements/reconciliation/daily/by-currency/";

/** @type {Cluster} */
let cluster;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").Page} */
let page;
/** @type {string[]} */
const problems = [];

before(async () => {
  [cluster, browser] = await Promise.all([Cluster.start(undefined, { size: 1 }), startBrowser()]);
  for (const identifier of ["payment_api", "stock"]) await cluster.register({ scope: "shop", identifier });
  await cluster.register({ scope: "bank", identifier: "payment_api" });
  for (const end of ["eur", "usd"]) await cluster.register({ scope: "long", identifier: LONG + end });
  await Promise.all(Array.from({ length: 30 }, (_, i) => cluster.register({ scope: "many", identifier: `m${i}` })));
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

const open = (/** @type {string} */ path) => page.goto(new URL(path, cluster.nodes[0].url).href);
const command = (/** @type {string} */ path, body = {}) => cluster.request("POST", `/v1/circuits/${path}`, body);
const button = (/** @type {string | RegExp} */ name) => page.getByRole("button", { name, exact: true });
const link = (/** @type {string} */ name) => page.getByRole("link", { name, exact: true });
const dialog = () => page.getByRole("dialog");

/** Replaces the text of a field. @param {import("playwright-core").Locator} field @param {string} text */
async function type(field, text) {
  await clickAt(field);
  await page.keyboard.press("ControlOrMeta+a");
  await page.keyboard.insertText(text);
}

/** Waits until the list has these rows. @param {string[]} names */
function lists(...names) {
  const shown = (/** @type {string} */ text) => [...document.querySelectorAll(".body .name")].map((cell) => cell.textContent).join() === text;
  return page.waitForFunction(shown, names.join());
}

/** Waits until an element has the focus. @param {import("playwright-core").Locator} locator */
const hasFocus = (locator) => locator.and(page.locator(":focus")).waitFor();

/** Whether nothing covers the first line of an element. @param {import("playwright-core").Locator} locator */
function isInSight(locator) {
  return locator.evaluate((element) => {
    const { left, top } = element.getClientRects()[0];
    return element.contains(document.elementFromPoint(left + 8, top + 8));
  });
}

for (const screen of SCREENS) {
  describe(`at ${screen.width} x ${screen.height}`, () => {
    /** Registers a circuit for this screen only. @param {string} prefix */
    const register = async (prefix) => {
      const identifier = `${prefix}_${screen.width}`;
      await cluster.register({ identifier }, { policy: { expiry: { never: true } } });
      return identifier;
    };

    /** For what does not depend on the layout. Only a run in full size repeats it on the laptop. */
    const once = (/** @type {string} */ name, /** @type {() => Promise<void>} */ run) => {
      if (screen !== SCREENS[0] || process.env.BRAMA_SIZE === "full") void test(name, run);
    };

    beforeEach(async () => {
      page = await browser.newPage({ viewport: screen, locale: "en-US" });
      page.setDefaultTimeout(PATIENCE_MS);
      page.on("pageerror", (error) => problems.push(String(error)));
    });

    afterEach(async () => {
      await page.close();
      assert.deepEqual(problems, [], "the browser reports no errors");
    });

    test("no result covers the button of its dialog", async () => {
      const name = await register("tried");
      for (let i = 0; i < 3; i += 1) await command(`${name}/failure`);
      await open(`/circuit?identifier=${name}`);
      await page.locator(".totals", { hasText: "3 calls, 3 failed" }).waitFor();
      await clickAt(button("Try another policy..."));
      for (const [value, result] of [["2", "The circuit opens 1 time."], ["off", "The circuit stays closed."]]) {
        await type(dialog().getByLabel("Failures in a row that open the circuit"), value);
        await clickAt(button("Try the policy"));
        assert.ok(await isInSight(dialog().getByText(result)), result);
      }
      await keepPicture(page, `trial-${screen.width}`);
      await clickAt(button("Cancel"));

      await open("/?scope=many");
      await clickAt(button("Change several..."));
      await clickAt(dialog().getByText("Half-open", { exact: true }));
      await dialog().getByText("No circuit matches.").waitFor();
      await clickAt(dialog().getByText("Half-open", { exact: true }));
      await type(dialog().getByLabel("Reason"), "maintenance");
      await clickAt(button("Stop all calls of 30 circuits"));
      await page.getByText("30 circuits changed.").waitFor();
      // The next screen begins with closed circuits.
      await cluster.request("POST", "/v1/bulk", { selector: {}, set_mode: { mode: "normal" } });
      await cluster.request("POST", "/v1/bulk", { selector: {}, reset: {} });
    });

    test("an error names its field by the label, in the units of that field", async () => {
      const name = await register("refusing");
      await open(`/circuit?identifier=${name}`);
      await clickAt(button("Change policy..."));
      await clickAt(dialog().getByText("Rates and slow calls"));
      for (const [label, value, problem] of [
        ["Share of failed calls that opens the circuit", "150%", "it is 150%, but must be from 0% (off) to 100%."],
        ["Share of slow calls that opens the circuit", "0", "it is 0%, but must be more than 0%, and at most 100%."],
        ["Share of failed calls that opens the circuit", "1", '"1" is not a share such as 25%, or off.'],
        ["Window of calls for rates", "2h", "it is 2h, but must be from 1s to 1h."],
      ]) {
        const field = dialog().getByLabel(label);
        await type(field, value);
        await clickAt(button("Change the policy"));
        await dialog().getByRole("alert").getByText(`${label}: ${problem}`).waitFor();
        await hasFocus(field);
        assert.ok(await isInSight(field), label);
        await keepPicture(page, `refusal-${screen.width}`);
        await field.clear();
      }
      // The field takes the ends of the range that it has named.
      await type(dialog().getByLabel("Share of failed calls that opens the circuit"), "100%");
      await clickAt(button("Change the policy"));
      await page.getByText("The policy is changed.").waitFor();

      await clickAt(button("Stop all calls..."));
      await type(dialog().getByLabel("End after"), "900d");
      await clickAt(button("Stop all calls"));
      await dialog().getByText("End after: it is 900d, but must be from 1ms to").waitFor();
    });

    once("the URL holds the view", async () => {
      await open("/?scope=shop");
      await type(page.getByRole("searchbox"), "stock");
      await lists("shop / stock");
      await clickAt(link("Circuits"));
      await page.getByRole("link", { name: "many / m0" }).waitFor();
      assert.deepEqual([new URL(page.url()).search, await page.getByRole("searchbox").inputValue()], ["", ""]);
      await page.goBack();
      await lists("shop / stock");
      assert.deepEqual([new URL(page.url()).search, await page.getByRole("searchbox").inputValue()], ["?search=stock&scope=shop", "stock"]);
      await open("/?scope=empty");
      assert.equal(await page.getByLabel("Scope", { exact: true }).inputValue(), "=empty");

      for (const path of ["/circuit?scope=shop&identifier=stock", "/incidents"]) {
        await open(path);
        await page.getByRole("combobox").selectOption("7 days");
        await page.reload();
        assert.equal(await page.getByRole("combobox").inputValue(), String(7 * 86_400_000), path);
      }
      await open("/cluster");
      await page.locator(".audit li").first().waitFor();
      await clickAt(button("Hide circuits"));
      await button("Show circuits").waitFor();
      await page.reload();
      await button("Show circuits").waitFor();
    });

    once("a search finds a name as it is printed", async () => {
      await open("/");
      for (const [text, ...names] of [["shop/payment_api", "shop / payment_api"], ["payment_api", "bank / payment_api", "shop / payment_api"], ["bank / payment_api", "bank / payment_api"]]) {
        await type(page.getByRole("searchbox"), text);
        await lists(...names);
      }
    });

    once("a pause keeps no other page from loading, and disables no button", async () => {
      const name = await register("paused");
      await open(`/?search=${name}`);
      await link(name).waitFor();
      await clickAt(button("Pause updates"));
      await page.getByText("Paused at").waitFor();
      await command(`${name}/open`);
      await clickAt(link(name));
      await page.locator(".title .badge.down").waitFor();
      await page.locator(".events").getByText("Opened by hand").waitFor();

      await clickAt(button("Pause updates"));
      await page.getByText("Paused at").waitFor();
      await command(`${name}/close`);
      // The page cannot know that the circuit is still open.
      await clickAt(button("Keep calls stopped..."));
      await clickAt(button("Cancel"));
      assert.equal(await page.locator(".title .badge").innerText(), "Down");
      await clickAt(link("Cluster"));
      await page.getByText("Node 1 is the leader").waitFor();
    });

    once("a dialog closes with its page", async () => {
      const name = await register("kept");
      await open(`/?search=${name}`);
      await clickAt(link(name));
      await clickAt(button("Remove circuit..."));
      await dialog().waitFor();
      await page.goBack();
      await page.locator("dialog").waitFor({ state: "detached" });
      await clickAt(link(name));
      await page.locator(".title .badge.healthy").waitFor();
    });

    test("long names that differ at their end look different", async () => {
      await open("/?scope=long");
      await lists(`long / ${LONG}eur`, `long / ${LONG}usd`);
      for (const cell of await page.locator(".body .name").all()) {
        const ends = await cell.evaluate((element) => {
          const texts = [...element.querySelectorAll("span, bdi")].flatMap((each) => [...each.childNodes]).filter((node) => node instanceof Text && node.length > 0);
          const isDrawn = (/** @type {Node} */ node, /** @type {number} */ index) => {
            const range = new Range();
            range.setStart(node, index);
            range.setEnd(node, index + 1);
            const { x, y, width, height } = range.getBoundingClientRect();
            return document.elementFromPoint(x + width / 2, y + height / 2) === node.parentElement;
          };
          const [first, last] = [/^long/, /(eur|usd)$/].map((pattern) => /** @type {Text} */ (texts.find((node) => pattern.test(node.textContent ?? ""))));
          return [isDrawn(first, 0), isDrawn(last, last.length - 3), isDrawn(last, last.length - 1)];
        });
        assert.deepEqual(ends, [true, true, true]);
      }
      await keepPicture(page, `long-names-${screen.width}`);
    });

    once("the focus stays after a dialog", async () => {
      const name = await register("focused");
      await command(`${name}/open`);
      await open(`/circuit?identifier=${name}`);
      /** @param {string} label */
      const confirm = async (label) => {
        await button(label).focus();
        await page.keyboard.press("Enter");
        await dialog().getByLabel("Reason").focus();
        await page.keyboard.type("typed");
        await page.keyboard.press("Enter");
        await page.locator("dialog").waitFor({ state: "detached" });
      };
      await confirm("Allow calls...");
      await page.getByRole("button", { name: "Allow calls...", disabled: true }).waitFor();
      await hasFocus(button("Allow calls..."));
      await page.keyboard.press("Enter");
      await page.keyboard.press("Tab");
      await hasFocus(button("Force a mode..."));

      // This button goes with its mode.
      await command(`${name}/mode`, { mode: "forced_closed" });
      await confirm("End the mode...");
      await button("End the mode...").waitFor({ state: "detached" });
      await page.keyboard.press("Tab");
      await hasFocus(button("Stop all calls..."));
    });

    once("the focus stays with its incident", async () => {
      const [first, second] = [await register("first"), await register("second")];
      await command(`${first}/open`);
      await open("/incidents");
      await link(first).focus();
      await command(`${second}/open`);
      await link(second).waitFor();
      await hasFocus(link(first));
      await command(`${first}/close`);
      await hasFocus(page.getByRole("table", { name: "Ended incidents" }).getByRole("link", { name: first }));
    });
  });
}
