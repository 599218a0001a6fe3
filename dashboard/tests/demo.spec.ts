// The dashboard of a running demo. The tests run in order, and the later ones break the mesh.

import { readFileSync } from "node:fs";
import { get } from "node:http";
import { expect, type Locator, type Page } from "@playwright/test";
import { allow, capture, expectWithin, inspect, panel, rows } from "./browser";
import { type Demo, test } from "./demo";

test.describe.configure({ mode: "serial" });

const RATE = /[1-9][\d.]*\/s/;
const ROUTE = `
apiVersion: causeway/v1
kind: Route
metadata: { name: orders-retries.shop }
spec:
  parentRefs: [{ name: orders.shop }]
  rules: [{ timeouts: { request: 30s } }]
`;
const policy = (mode: string, rules: string) => `
apiVersion: causeway/v1
kind: AccessPolicy
metadata: { name: orders-callers.shop }
spec: { service: orders.shop, mode: ${mode}, rules: [${rules}] }
`;
const ALLOW_WEB = "{ action: allow, from: [{ namespace: shop, serviceAccount: web }] }";

async function open(page: Page, demo: Demo, path: string): Promise<void> {
  if (page.url() === "about:blank") await page.goto(demo.url);
  await page.goto(new URL(`#/${path}`, page.url()).href);
}

async function expectRow(table: Locator, ...parts: (string | RegExp)[]): Promise<void> {
  await expect(
    parts.reduce((found, hasText) => found.filter({ hasText }), table).first(),
  ).toBeAttached();
}

/** The address of each page, and the live data that it must show. */
const PAGES: Record<string, [string, (page: Page) => Promise<void>]> = {
  overview: [
    "",
    async (page) => {
      await expectRow(rows(page, "Services"), "payments.shop", "phx", "2 of 2", RATE, / ms/);
      await expect(page.getByText(/\d+ checks at/)).toBeVisible();
    },
  ],
  map: [
    "map",
    async (page) => {
      await expect(page.getByRole("link", { name: "Link to phx" })).toContainText(
        /\d ms RTT.*% loss.*[1-9].*B\/s/,
      );
      await expectRow(
        panel(page, "Calls").getByRole("listitem"),
        "orders.shop in iad calls payments.shop in phx",
        RATE,
      );
      await expectRow(rows(page, "Services in fra"), "inventory", RATE, "100%");
    },
  ],
  service: [
    "service/orders.shop",
    async (page) => {
      await expectRow(rows(page, "Callers"), "web.shop", RATE);
      await expectRow(rows(page, "Requests by route"), "orders-retries.shop", RATE);
      await expectRow(rows(page, "Requests by path"), /GET|POST/, RATE);
      await expectRow(rows(page, "Callees"), "payments.shop", "phx", RATE);
      await expectRow(rows(page, "Endpoints"), "healthy", "iad", RATE);
      await expectRow(rows(page, "Live requests"), "web.shop in iad", /GET|POST/, "200");
      await expect(panel(page, "Routes")).toContainText(/orders-retries.shop.*request: 30s/);
      await expect(panel(page, "Access policies")).toContainText(/enforced.*serviceAccount: web/);
      await expect(page.getByRole("slider", { name: "Rate over time" })).toHaveAttribute(
        "aria-valuetext",
        RATE,
      );
    },
  ],
  fleet: [
    "fleet",
    async (page) => {
      await expect(panel(page, "Federation")).toContainText(/demo.*2 of 2 others/);
      await expectRow(rows(page, "Clusters"), "iad", "this cluster", "admitter");
      await expectRow(rows(page, "Clusters"), "phx", "up", "env=prod", /\d ms/, RATE);
      await expectRow(rows(page, "Services"), "inventory.shop", "fra", RATE);
    },
  ],
  links: [
    "links",
    async (page) => {
      for (const cluster of ["phx", "fra"])
        await expectRow(rows(page, `Gateways of ${cluster}`), "up", "UDP", /\d ms/);
      await expectRow(rows(page, "Paths to phx"), "UDP to", "default", /\d ms/);
    },
  ],
  gateways: [
    "gateways",
    async (page) => {
      await expectRow(rows(page, "Gateways"), "iad-2", "up", "127.0.11.2", /\d (s|min)$/);
      await expectRow(rows(page, "Sidecars"), "/sa/orders", "UDP");
    },
  ],
  certificates: [
    "certificates",
    async (page) => {
      await expectRow(rows(page, "Roots"), /[0-9a-f]{64}/, "signing", /in [\d,]+ days/);
      await expectRow(rows(page, "Workload certificates"), "/sa/orders", /in \d+ (min|h)/);
      await expectRow(rows(page, "Revocations"), "/sa/retired");
    },
  ],
  registry: [
    "registry",
    async (page) => {
      await expectRow(rows(page, "Members"), "iad-1", "leader");
      await expect(page.getByText("accepted", { exact: true })).toBeVisible();
    },
  ],
  audit: ["audit", (page) => expectRow(rows(page, "Changes"), "orders-retries.shop", "applied")],
};

test.beforeAll(({ demo }) => {
  demo.run(["apply", "-f", "-"], `${ROUTE}---${policy("enforce", ALLOW_WEB)}`);
  demo.run(["federation", "label", "phx", "env=prod"]);
  demo.run(["revoke", "shop/retired"]);
});

for (const [name, [path, expectData]] of Object.entries(PAGES)) {
  test(`the ${name} page shows live data in both themes and in a small window`, async ({
    page,
    demo,
  }) => {
    await open(page, demo, path);
    await expectData(page);
    await inspect(page, name);
  });
}

test("an evacuation shows its expiry, what stays, and a command that undoes it", async ({
  page,
  demo,
}) => {
  await open(page, demo, "");
  demo.run(["evacuate", "--cluster", "phx", "--ramp", "2s", "--for", "1h"]);
  const card = page.getByRole("article", { name: "Evacuation of cluster phx" });
  await expect(card).toContainText(/100% moved.*only those in iad.*in (59|60) min/);
  await expectRow(rows(page, "Services that stay in cluster phx"), "payments.shop", RATE);
  await open(page, demo, "fleet");
  await expectRow(rows(page, "Clusters"), "phx", "100% evacuated");
  demo.run((await card.getByText("--undo").innerText()).split(" ").slice(1));
  await expect(card).toContainText(/^undone.*Ended/);
});

test("a browser uses the ingress, which appears as a caller", async ({ browser, page, demo }) => {
  const visitor = await browser.newPage();
  await visitor.goto("http://127.0.11.19:8080/");
  await expect(visitor.locator("body")).toContainText("payments.shop");
  await visitor.close();
  await open(page, demo, "service/payments.shop");
  await expectRow(rows(page, "Callers"), "ingress.edge");
});

test("outside hosts are listed by caller", async ({ page, demo }) => {
  await open(page, demo, "egress");
  await expect(panel(page, "Outside hosts")).toContainText(/observed for.*None/);
  // The demo captures no traffic.
  const counts = { connections: 7, refused: 3, would_refuse: 0, failed: 0, idle_seconds: 1 };
  const row = { namespace: "shop", account: "web", host: "<b>.test", port: 8443, ...counts };
  const json = { observed_seconds: 60, omitted: 0, destinations: [row] };
  await page.route("**/v1/egress", (route) => route.fulfill({ json }));
  await page.reload();
  await expectRow(rows(page, "Outside hosts"), "web.shop", "<b>.test", "844373");
});

test("markup in a request path stays text", async ({ page, demo }) => {
  const path = `/&lt;img/src="x"/onerror="alert(1)"&gt;&lt;b&gt;bold`;
  await open(page, demo, "service/payments.shop");
  await page.getByLabel("Path prefix").fill("/&lt;img");
  await page.keyboard.press("Enter");
  const send = async () => {
    // The demo's listener in iad for payments.shop. Unlike fetch, `get` does not encode the path.
    await new Promise((done, fail) =>
      get({ host: "127.0.11.10", port: 8080, path }, (response) => done(response.resume())).on(
        "error",
        fail,
      ),
    );
    return rows(page, "Live requests").allTextContents();
  };
  // The tap starts some time after the page asks for it.
  await expect.poll(send).toContainEqual(expect.stringContaining(`GET ${path}`));

  // Sidecars reject a literal < in a path, so add those to the gateway's responses.
  await page.route("**/v1/tap?*", async (route) => {
    const body = await (await route.fetch()).text();
    await route.fulfill({ body: body.replaceAll("&lt;", "<").replaceAll("&gt;", ">") });
  });
  await expect
    .poll(send)
    .toContainEqual(expect.stringContaining(`/<img/src="x"/onerror="alert(1)"><b>bold`));
  await page.unrouteAll({ behavior: "wait" });
  await expect(page.locator("main img, main b")).toHaveCount(0);
});

test.describe("directly on a gateway", () => {
  test.use({ ignoreHTTPSErrors: true });
  const origin = (demo: Demo) => `https://${demo.gateways[0]?.admin ?? ""}`;

  test("the files are public, protected and cacheable, and the data is not public", async ({
    request,
    demo,
  }) => {
    for (const file of ["", "app.js", "app.css", "icon.svg"]) {
      const url = `${origin(demo)}/dashboard/${file}`;
      const response = await request.get(url, { headers: { origin: "https://other.example" } });
      const headers = response.headers();
      expect(
        (await response.text()) === readFileSync(`dist/${file || "index.html"}`, "utf8"),
        `${url} equals dist/`,
      ).toBe(true);
      expect(headers["content-security-policy"]).toMatch(/^default-src 'none'; script-src 'self';/);
      expect(headers).toMatchObject({
        "x-content-type-options": "nosniff",
        "x-frame-options": "DENY",
      });
      expect(headers).not.toHaveProperty("access-control-allow-origin");
      expect(
        (await request.get(url, { headers: { "if-none-match": headers.etag ?? "" } })).status(),
      ).toBe(304);
    }
    expect((await request.get(`${origin(demo)}/v1/stats`)).status()).toBe(401);
  });

  test("the page asks for a credential", async ({ page, demo, problems }) => {
    const context = readFileSync(`${demo.context_dir}/iad.toml`, "utf8");
    await page.goto(`${origin(demo)}/dashboard#/gateways`);
    await page.getByLabel("Credential").fill("wrong");
    await page.keyboard.press("Enter");
    await expect(page.getByRole("alert")).toContainText("refused this credential");
    await inspect(page, "sign-in");
    await page.getByLabel("Credential").fill(/credential = "(.*)"/.exec(context)?.[1] ?? "");
    await page.keyboard.press("Enter");
    await expectRow(rows(page, "Gateways"), "iad-1", "up");
    await page.getByRole("button", { name: "Sign out" }).click();
    await expect(page.getByLabel("Credential")).toBeVisible();
    expect(await page.evaluate(() => sessionStorage.length)).toBe(0);
    allow(problems, /status of 401/);
  });

  test("a limited credential sees only its namespace", async ({ page, demo, problems }) => {
    const context = demo.run(["credential", "create", "team", "--namespace", "other"]);
    await page.goto(`${origin(demo)}/dashboard`);
    await page.getByLabel("Credential").fill(/credential = "(.*)"/.exec(context)?.[1] ?? "");
    await page.keyboard.press("Enter");
    const pages = page.getByRole("navigation", { name: "Pages" }).getByRole("link");
    await expect(pages).toHaveText(["Overview", "Map", "Zones", "Egress"]);
    await expect(page.getByText("Everything is healthy")).toBeVisible();
    await expect(page.getByRole("main")).not.toContainText("orders");
    await pages.getByText("Map").click();
    await expect(page.getByRole("main")).toContainText("phx");
    await expect(page.getByRole("alert")).toHaveCount(0);
    allow(problems, /status of 40[13]/);
  });
});

test("a failing service is on the start page with its callers in other clusters", async ({
  page,
  demo,
}) => {
  await open(page, demo, "");
  const began = performance.now();
  expect((await fetch(demo.fault_url, { method: "PUT" })).ok).toBe(true);
  const cause = page
    .getByRole("article")
    .filter({ hasText: /payments.shop.*500.*orders.shop in iad/ })
    .first();
  await cause.waitFor();
  expectWithin("failing service named", performance.now() - began, 10_000);
  await expect(cause).toContainText(/since \d\d:\d\d.*Where.*phx.*Why.*What to do/);
  await expectRow(rows(page, "Services").first(), "payments.shop", "failing");
  await inspect(page, "failing-overview");

  await cause.getByRole("link").click();
  await expect(page.getByRole("heading", { level: 1 })).toBeFocused();
  await expectRow(rows(page, "Failures"), "http-500", "application", "orders.shop in iad");
  await expectRow(rows(page, "Live requests"), "orders.shop in iad");
  await inspect(page, "failing-service");
  await open(page, demo, "map");
  await expect(page.locator(".graph .node.critical")).toContainText(["payments.shop"]);
  await inspect(page, "failing-map");
});

test("the service page shows what a policy would deny, and then what it denies", async ({
  page,
  demo,
}) => {
  await open(page, demo, "service/orders.shop");
  demo.run(["apply", "-f", "-"], policy("dry-run", ""));
  await expectRow(rows(page, "Would be denied"), "/sa/web", "orders-callers.shop");
  demo.run(["apply", "-f", "-"], policy("enforce", ""));
  await expectRow(rows(page, "Denied"), "denied", "web.shop in iad");
  await capture(page, "denied");
  demo.run(["apply", "-f", "-"], policy("enforce", ALLOW_WEB));
});

test("a killed gateway is marked within 3 s", async ({ page, demo }) => {
  const victim = demo.gateways.findLast(({ cluster, voter }) => cluster === "iad" && !voter);
  if (!victim) throw new Error("iad has no gateway that may fail");
  await open(page, demo, "gateways");
  const row = rows(page, "Gateways").filter({ hasText: victim.name });
  await row.getByText("up", { exact: true }).waitFor();
  const began = performance.now();
  process.kill(victim.pid, "SIGKILL");
  await row.getByText("down", { exact: true }).waitFor();
  expectWithin("killed gateway marked", performance.now() - began, 3000);
  await expectRow(page.getByRole("article"), victim.name, "What to do");
  await inspect(page, "dead-gateway");
});
