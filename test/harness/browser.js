// Chromium by playwright-core, for browser.py: a JSON line with a command in, one with its result out.
const fs = require("fs");
const readline = require("readline");
const { chromium } = require("playwright-core");

const AXE = fs.readFileSync(require.resolve("axe-core/axe.min.js"), "utf8");
const SHOWN = "`${document.body.innerText.slice(0, 3000)}\\nstate: ${document.querySelector('.view')?.dataset.state}`";
const tabs = [];
let browser;

// Each tab has cookies and storage of its own.
async function open({ patience, ...options }) {
  browser ??= await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox", "--disable-gpu"] });
  const context = await browser.newContext({ locale: "en-GB", ...options });
  const page = await context.newPage();
  const tab = { page, errors: [], requests: [] };
  page.setDefaultTimeout(patience * 1000);
  page.on("pageerror", (error) => tab.errors.push(String(error.stack)));
  page.on("dialog", (dialog) => {
    if (dialog.type() !== "beforeunload") tab.errors.push(`a script has opened a dialog: ${dialog.message()}`);
    dialog.accept();
  });
  page.on("console", (message) => {
    if (message.type() === "error" && !message.text().startsWith("Failed to load resource")) tab.errors.push(message.text());
  });
  page.on("request", (request) => tab.requests.push(request.url()));
  return tabs.push(tab) - 1;
}

const commands = {
  close: ({ page }) => page.context().close(),
  // A console that is already open reloads itself for a link that signs in, after page.goto() has returned.
  async goto({ page }, url) {
    const reloads = url.startsWith(`${page.url().split("#")[0]}#login=`);
    await Promise.all([reloads && page.waitForEvent("load"), page.goto(url)]);
  },
  reload: async ({ page }) => void (await page.reload()),
  click: ({ page }, selector) => page.locator(selector).first().click(),
  fill: ({ page }, selector, text) => page.locator(selector).fill(text),
  choose: async ({ page }, selector, value) => void (await page.locator(selector).selectOption(value)),
  // From one point of an element to another, each given as shares of its width and height.
  async drag({ page }, selector, from, to) {
    await page.locator(selector).first().scrollIntoViewIfNeeded();
    const box = await page.locator(selector).first().boundingBox();
    const move = ([x, y]) => page.mouse.move(box.x + x * box.width, box.y + y * box.height, { steps: 3 });
    await move(from);
    await page.mouse.down();
    await move(to);
    await page.mouse.up();
  },
  press: ({ page }, key) => page.keyboard.press(key),
  type: ({ page }, text) => page.keyboard.type(text),
  wait: ({ page }, selector, state = "attached") => page.locator(selector).first().waitFor({ state }),
  text: ({ page }, selector) => page.locator(selector).first().innerText(),
  count: ({ page }, selector) => page.locator(selector).count(),
  evaluate: ({ page }, expression) => page.evaluate(expression),
  resize: ({ page }, width, height) => page.setViewportSize({ width, height }),
  theme: ({ page }, colorScheme) => page.emulateMedia({ colorScheme }),
  screenshot: async ({ page }, path, fullPage) => void (await page.screenshot({ path, fullPage })),
  cookies: ({ page }) => page.context().cookies(),
  errors: (tab) => tab.errors.splice(0),
  requests: (tab) => tab.requests.splice(0),
  mock: async ({ page }, part, json) => void (await page.route((url) => url.href.includes(part), (route) => route.fulfill({ json }))),
  async axe({ page }) {
    if (!(await page.evaluate("'axe' in window"))) await page.evaluate(AXE);
    const { violations } = await page.evaluate("axe.run({ resultTypes: ['violations'], preload: false })");
    return violations.map((v) => ({ id: v.id, impact: v.impact, nodes: v.nodes.slice(0, 3).map((n) => `${n.html} ${n.failureSummary}`) }));
  },
};

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [tab, name, ...args] = JSON.parse(line);
    try {
      const result = name === "open" ? await open(...args) : await commands[name](tabs[tab], ...args);
      console.log(JSON.stringify({ result: result ?? null }));
    } catch (error) {
      const shown = await tabs[tab]?.page.evaluate(SHOWN).catch(() => "");
      console.log(JSON.stringify({ failed: `${error.message}\nthe page shows:\n${shown}\nerrors: ${tabs[tab]?.errors}` }));
    }
  }
  await browser?.close();
}

main();
