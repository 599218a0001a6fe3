// The dashboard with 1,000 simulated services in 10 clusters.

import { expect, type Page } from "@playwright/test";
import {
  allow,
  expectAccessible,
  expectNoSidewaysScrolling,
  expectWithin,
  panel,
  rows,
  setHidden,
} from "./browser";
import { stats, test } from "./simulation";

interface Timing {
  loadedAt?: number;
  longestFrame: number;
}

declare const timing: Timing;

/** Records the first frame with the complete map, and the longest frame after it. */
function measureFrames(): void {
  const timing: Timing = { longestFrame: 0 };
  Object.assign(window, { timing });
  let [previous, wasComplete] = [0, false];
  const frame = () => {
    const now = performance.now();
    if (timing.loadedAt) timing.longestFrame = Math.max(timing.longestFrame, now - previous);
    else if (wasComplete) timing.loadedAt = now;
    else
      wasComplete = [".graph", ".clusters > :nth-child(10)", ".link.ok"].every((part) =>
        document.querySelector(part),
      );
    previous = now;
    requestAnimationFrame(frame);
  };
  requestAnimationFrame(frame);
}

const services = (page: Page) => page.locator("tr.service");

test("the map loads within 1 s, and its frames take under 50 ms", async ({ page, simulation }) => {
  await page.addInitScript(measureFrames);
  await page.goto(`${simulation.url}#/map`);
  // Locators run scripts in the page, which would count as its frames, so they come last.
  const updates = () => simulation.requests.filter((path) => path === "/v1/stats").length;
  await expect.poll(updates).toBeGreaterThanOrEqual(3);
  for (const distance of [400, 400, 400, -1200]) await page.mouse.wheel(0, distance);
  await page.keyboard.type("/service-99", { delay: 100 });
  for (let left = 10; left > 0; left--) await page.keyboard.press("Backspace", { delay: 100 });
  const seen = updates();
  await expect.poll(updates).toBeGreaterThan(seen + 1);
  const { loadedAt, longestFrame } = await page.evaluate(() => timing);
  await expect(page.getByText("1,000 services in 10 clusters")).toBeVisible();
  expect(loadedAt).toBeDefined();
  expectWithin("load", loadedAt ?? Infinity, 1000);
  expectWithin("longest frame while updating, scrolling and searching", longestFrame, 50);
});

test("the map starts with problems, and finds any service by keyboard", async ({
  page,
  simulation,
}) => {
  await page.goto(`${simulation.url}#/map`);
  await expect(services(page)).toHaveCount(7);
  await expect(page.locator(".graph .node.critical")).toHaveCount(7);
  await expect(page.getByRole("link", { name: /Link to sin/ })).toContainText("180 ms RTT");
  await expectAccessible(page);

  await panel(page, "iad").getByRole("button", { name: "ads 10" }).press("Enter");
  await expect(services(page)).toHaveCount(17);
  await page.keyboard.type("/service-777");
  await expect(services(page)).toHaveText([/service-777/]);
  await expect(panel(page, "Calls").getByRole("listitem")).toHaveText([
    /^service-40.data in iad calls service-777.search in syd/,
    /^service-51.mail in iad calls/,
  ]);
  await expect(page).toHaveURL(/search=service-777/);
  await page.reload();
  await expect(page.getByText("1 of 1,000 services")).toBeVisible();

  await page.getByRole("searchbox").clear();
  await page.getByLabel("Namespace").selectOption("data");
  await page.getByLabel("Problems only").check();
  await expect(services(page)).toHaveText([
    /service-42/,
    /service-642/,
    /service-942/,
    /service-342/,
  ]);
  await page.setViewportSize({ width: 360, height: 700 });
  await expectNoSidewaysScrolling(page);
});

test("tables sort by a column", async ({ page, simulation }) => {
  await page.goto(simulation.url);
  await expect(rows(page, "Services").first()).toContainText("failing");
  await page.getByRole("button", { name: "Cluster" }).press("Enter");
  await expect(rows(page, "Services").last()).toContainText("ams");
  await page.getByRole("button", { name: "Show more (975 left)" }).click();
  await expect(rows(page, "Services")).toHaveCount(125);
});

test("failed requests mark the data as stale until they work again", async ({
  page,
  simulation,
  problems,
}) => {
  simulation.overrides["/v1/stats"] = stats(0, 40);
  await page.goto(simulation.url);
  await expect(page.getByText("Everything is healthy")).toBeVisible();
  await expect(rows(page, "Services")).toHaveCount(25);
  simulation.failure = "no gateway <b>responds</b>";
  await expect(page.getByRole("alert")).toContainText(
    /Showing data from .* no gateway <b>responds/,
  );
  await expect(page.getByText("The current state is unknown")).toBeVisible();
  await expect(rows(page, "Services")).toHaveCount(25);
  simulation.failure = undefined;
  await expect(page.getByRole("alert")).toBeHidden();
  allow(problems, /status of 502/);
});

test("a hidden or paused page sends no requests", async ({ page, simulation }) => {
  await page.clock.install();
  await page.goto(simulation.url);
  await expect(rows(page, "Services")).toHaveCount(25);
  await setHidden(page, true);
  await page.evaluate(() => {
    const fetch = window.fetch.bind(window);
    const started: unknown[] = [];
    Object.assign(window, { started, fetch: (path: string) => (started.push(path), fetch(path)) });
  });
  await page.clock.runFor(3000);
  expect(await page.evaluate("started")).toEqual([]);
  await setHidden(page, false);
  await expect.poll(() => page.evaluate("started")).toContain("/v1/stats");

  await page.getByRole("button", { name: "Pause" }).click();
  await page.evaluate("started.length = 0");
  await page.clock.runFor(3000);
  expect(await page.evaluate("started")).toEqual([]);
  await page.getByRole("button", { name: "Resume" }).click();
  await expect.poll(() => page.evaluate("started")).toContain("/v1/stats");
});

test("a chosen theme overrides the system's and is remembered", async ({ page, simulation }) => {
  await page.goto(simulation.url);
  await expect(page.locator("header")).toHaveCSS("background-color", "rgb(255, 255, 255)");
  await page.getByLabel("Theme").selectOption("Dark");
  await page.reload();
  await expect(page.locator("header")).toHaveCSS("background-color", "rgb(23, 27, 33)");
});
