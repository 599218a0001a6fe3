// Checks that apply to every page.

import { AxeBuilder } from "@axe-core/playwright";
import { test as base, expect, type Page } from "@playwright/test";

/** Time limits apply only on an idle machine with an optimized binary. */
const STRICT = process.env.CAUSEWAY_SLOW === "1";

/** Fails on console errors, exceptions, and requests to other hosts or with other methods. */
export const test = base.extend<{ problems: string[] }>({
  problems: [
    async ({ page }, provide) => {
      const problems: string[] = [];
      page.on("console", (message) => {
        if (message.type() === "error") problems.push(message.text());
      });
      page.on("pageerror", (error) => problems.push(error.message));
      page.on("request", (request) => {
        const origin = new URL(request.url()).origin;
        const isOwn = request.isNavigationRequest() || origin === new URL(page.url()).origin;
        if (!isOwn || request.method() !== "GET") problems.push(`request to ${request.url()}`);
      });
      // Tests a bundle without building the binary again.
      const bundle = process.env.DASHBOARD_DIST;
      for (const file of bundle ? ["app.js", "app.css"] : []) {
        await page.route(`**/${file}`, (route) =>
          route.fulfill({ path: `${bundle ?? ""}/${file}` }),
        );
      }
      await provide(problems);
      // On an overloaded machine, `causeway dashboard` may time out while it waits for a gateway.
      if (!STRICT) allow(problems, /status of 502/);
      expect(problems).toEqual([]);
    },
    { auto: true },
  ],
});

/** Removes the errors that a test has caused on purpose. */
export function allow(problems: string[], pattern: RegExp): void {
  problems.splice(0, Infinity, ...problems.filter((problem) => !pattern.test(problem)));
}

export function expectWithin(what: string, ms: number, limit: number): void {
  console.log(
    `    ${what}: ${ms.toFixed(0)} ms (limit ${limit} ms${STRICT ? "" : ", not enforced"})`,
  );
  if (STRICT) expect.soft(ms, what).toBeLessThan(limit);
}

export async function expectAccessible(page: Page): Promise<void> {
  const { violations } = await new AxeBuilder({ page }).setLegacyMode().analyze();
  const found = violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`));
  expect.soft(found, page.url()).toEqual([]);
}

export async function expectNoSidewaysScrolling(page: Page): Promise<void> {
  const excess = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  expect.soft(excess, page.url()).toBeLessThanOrEqual(0);
}

/** With SCREENSHOTS=DIRECTORY, saves the whole page. */
export async function capture(page: Page, name: string): Promise<void> {
  const directory = process.env.SCREENSHOTS;
  if (directory) await page.screenshot({ path: `${directory}/${name}.png`, fullPage: true });
}

/** Headless pages are never hidden by themselves. */
export async function setHidden(page: Page, value: boolean): Promise<void> {
  await page.evaluate((value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, value);
}

export function panel(page: Page, name: string) {
  return page.getByRole("region", { name, exact: true });
}

export function rows(page: Page, table: string) {
  return page.getByRole("table", { name: table, exact: true }).locator("tbody tr");
}

/** Checks both themes and a small window. */
export async function inspect(page: Page, name: string): Promise<void> {
  // Stops the updates, so that all checks see the same page.
  await setHidden(page, true);
  for (const colorScheme of ["light", "dark"] as const) {
    await page.emulateMedia({ colorScheme });
    await capture(page, `${name}-${colorScheme}`);
    await expectAccessible(page);
  }
  const size = page.viewportSize();
  await page.setViewportSize({ width: 360, height: 700 });
  await expectNoSidewaysScrolling(page);
  await capture(page, `${name}-narrow`);
  if (size) await page.setViewportSize(size);
  await setHidden(page, false);
}
