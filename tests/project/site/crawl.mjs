// Follows all links of a site.

/**
 * Runs in the browser, and so uses nothing outside its body. It requests no other origin.
 * @param {string[]} starts The addresses of the first pages.
 * @returns {Promise<{ pages: string[], withPictures: string[], problems: string[] }>}
 */
export async function crawl(starts) {
  /** @type {Map<string, Set<string> | null>} The anchors of each file, or null if it is missing. */
  const files = new Map();
  /** @type {{ page: string, target: URL }[]} */
  const links = starts.map((start) => ({ page: "the start", target: new URL(start) }));
  /** @type {string[]} */
  const pages = [];
  /** @type {string[]} */
  const withPictures = [];
  /** @param {URL} url */
  const fileOf = (url) => url.origin + url.pathname;

  /** @param {string} file */
  async function visit(file) {
    const response = await fetch(file);
    const text = await response.text();
    files.set(file, response.ok ? new Set() : null);
    if (!response.headers.get("content-type")?.startsWith("text/html")) return;

    const document = new DOMParser().parseFromString(text, "text/html");
    pages.push(file);
    if (document.querySelector("img")) withPictures.push(file);
    const named = [...document.querySelectorAll("[id], a[name]")];
    files.set(file, new Set(named.flatMap((element) => [element.id, element.getAttribute("name") ?? ""])));
    for (const element of document.querySelectorAll("a[href], link[href], [src]")) {
      // rustdoc copies the comments of other crates' traits, whose relative links are not ours.
      if (element.closest(":is(#blanket-implementations-list, #trait-implementations-list) .docblock")) continue;
      // It also names a script with a trait's implementors, which it omits if there are none.
      if (element.matches("script[src*='trait.impl/']")) continue;
      const target = new URL(element.getAttribute("href") ?? element.getAttribute("src") ?? "", file);
      if (target.origin === location.origin) links.push({ page: file, target });
    }
  }

  for (;;) {
    const unknown = new Set(links.map(({ target }) => fileOf(target)).filter((file) => !files.has(file)));
    if (unknown.size === 0) break;
    const queue = unknown.values();
    // A browser refuses thousands of requests at once.
    await Promise.all(Array.from({ length: 6 }, async () => { for (const file of queue) await visit(file); }));
  }

  /** @param {URL} target */
  function exists(target) {
    const anchors = files.get(fileOf(target));
    if (!anchors) return false;
    // rustdoc's script resolves a range of lines, such as #10-20.
    const anchor = target.hash.slice(1).replace(/^(\d+)-\d+$/, "$1");
    return anchor === "" || anchors.has(anchor) || anchors.has(decodeURIComponent(anchor));
  }
  const problems = links.filter(({ target }) => !exists(target)).map(({ page, target }) => `${page}: ${target}`);
  return { pages, withPictures, problems: [...new Set(problems)].sort() };
}
