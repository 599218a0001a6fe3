// The dashboard of a real gateway with thousands of busy services.
// tests/mesh/tests/mesh/many_services.rs starts that cluster and runs this file.

import { spawn } from "node:child_process";
import { expect } from "@playwright/test";
import { capture, expectWithin, panel, rows, test } from "./browser";
import { firstLine, stop } from "./demo";

const SERVICES = Number(process.env.LARGE_CLUSTER_SERVICES);

/** Records the frame after the one that first has the diagnosis and the services. */
function measureLoad(): void {
  const frame = () => {
    const isComplete = [".verdict", "tbody tr"].every((part) => document.querySelector(part));
    const record = () => Object.assign(window, { loadedAt: performance.now() });
    requestAnimationFrame(isComplete ? record : frame);
  };
  frame();
}

test("the start page loads within 2 s, and the map finds any call", async ({ page }) => {
  const args = ["dashboard", "--context", "iad", "--port", "0", "--no-open"];
  const proxy = spawn(process.env.CAUSEWAY_BIN ?? "", args, {
    stdio: ["ignore", "pipe", "inherit"],
  });
  try {
    await page.addInitScript(measureLoad);
    await page.goto(await firstLine(proxy));
    const loadedAt = await page.waitForFunction(() => (window as { loadedAt?: number }).loadedAt);
    expectWithin("start page", (await loadedAt.jsonValue()) ?? Infinity, 2000);
    await expect(page.getByText(`${(SERVICES - 25).toLocaleString("en")} left`)).toBeVisible();
    await expect(rows(page, "Services")).toContainText([
      /service-7\..*failing/,
      /service-9\..*slow/,
    ]);
    await expect(panel(page, "Problems")).toContainText("service-7.team-0 in iad returns errors");
    await capture(page, "large-overview");

    await page.getByRole("link", { name: "Map", exact: true }).click();
    await expect(page.locator(".graph .node.critical")).toContainText(["service-7."]);
    await capture(page, "large-map");
    // One of the least busy services, whose calls are not among the first ones.
    await page.getByRole("searchbox").fill("service-300.");
    const calls = panel(page, "Calls").getByRole("listitem");
    await expect(calls.filter({ hasText: "calls service-300." })).toHaveCount(3);
  } finally {
    await page.close();
    await stop(proxy);
  }
});
