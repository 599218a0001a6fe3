// Fleets, evacuations and limits, with a simulated admin API.

import { expect } from "@playwright/test";
import type { EvacuationInfo, EvacuationPreview, FederationInfo } from "../src/api/fleet";
import { expectWithin, inspect, panel, rows } from "./browser";
import { links, type Simulation, stats, test, traffic } from "./simulation";

const REGIONS = ["us-east", "us-west", "eu-central", "ap-south"];
const STATES: Record<number, string | undefined> = {
  0: "self",
  17: "down",
  23: "pending",
  31: "refused",
};
const EVACUATION: EvacuationInfo = {
  cluster: "iad",
  zone: "AD-2",
  origin: "iad",
  state: "evacuating",
  percent: 40,
  by: "alice",
  started_at: Date.now() / 1000,
  ramp_seconds: 30,
  expires_at: null,
  max_error_increase: 5,
  ended_at: null,
  reason: null,
};
const PREVIEW: EvacuationPreview = {
  services: [
    {
      service: "ledger.billing",
      effect: "stays",
      endpoints: 2,
      calls_per_second: 31,
      notes: ["no other copy"],
    },
    { service: "web.shop", effect: "moves", endpoints: 4, calls_per_second: 900, notes: [] },
  ],
};

/** `size` members and one pairwise link. Each linked cluster has web.shop and 19 own services. */
function simulateFleet({ overrides }: Simulation, size: number): void {
  const members = Array.from({ length: size }, (_, n) => ({
    cluster: n === 0 ? "iad" : `site-${String(n).padStart(3, "0")}`,
    region: REGIONS[n % 4] ?? "",
    labels: { env: n % 5 ? "prod" : "prod-canary", tier: n % 2 ? "edge" : "core" },
    admitter: n < 2,
    state: STATES[n] ?? "up",
    pairwise: false,
  }));
  const known = [...members, { cluster: "partner", region: "us-east", state: "up" }].filter(
    ({ state }) => ["self", "up", "down"].includes(state),
  );
  const linked = known.slice(1).map((peer, n) => ({
    ...links[n % links.length],
    ...peer,
    ...(peer.state === "down" && { gateways: [] }),
    federated: peer.cluster !== "partner",
    merge_namespaces: [],
    refused: [],
    stale: "keep",
  }));
  const services = known.flatMap(({ cluster, state }) =>
    Array.from({ length: 20 }, (_, n) => ({
      service: n === 0 ? "web.shop" : `api-${n}.${cluster}`,
      cluster,
      healthy_endpoints: 2,
      endpoints: 2,
      unreachable: state === "down",
      traffic: traffic(n, 0),
    })),
  );
  const clusters = known.map(({ cluster, region, state }) => ({
    cluster,
    region,
    local: state === "self",
    incomplete: state === "down" ? "the link is down" : null,
  }));
  Object.assign(overrides, {
    "/v1/federation": {
      name: "global",
      state: "member",
      members,
      refused: ["site-031"],
      merge_namespaces: ["shop"],
      held_exports: 3,
      problems: [],
    } satisfies FederationInfo,
    "/v1/status": {
      cluster: "iad",
      links: linked,
      federation: { name: "global", state: "member", members: size },
    },
    "/v1/links": linked,
    "/v1/stats": { clusters, services },
    "/v1/evacuations": [EVACUATION],
    "/v1/evacuations/preview": PREVIEW,
  });
}

test("40 members are listed with problems first, and labels select them", async ({
  page,
  simulation,
}) => {
  simulateFleet(simulation, 40);
  await page.goto(simulation.url);
  await page.getByRole("link", { name: "40 members" }).click();
  const [clusters, services] = [rows(page, "Clusters"), rows(page, "Services")];
  await expect(clusters).toHaveCount(41);
  await expect(clusters).toContainText([
    /iad.*AD-2: 40% evacuated.*admitter/,
    /site-017down/,
    /site-023pending/,
    /partner.*pairwise link/,
    /site-001up.*12.0 ms/,
    /site-031refused/,
  ]);
  await expect(panel(page, "Federation")).toContainText("36 of 39 others");
  await expect(page.getByRole("note")).toContainText("site-017 only cover");
  await page.getByLabel("Search services").fill("web");
  await expect(services).toHaveText([/^web.shopsite-017iad.*and 31 more/]);
  await page.evaluate("scrollTo(0, 0)");
  await inspect(page, "fleet-40");

  await page.getByRole("button", { name: "env=prod", exact: true }).first().click();
  await expect(clusters).toHaveCount(32);
  await page.getByRole("button", { name: "tier=core" }).first().click();
  await expect(clusters).toHaveCount(16);
  await expect(services).toHaveText([/^web.shopsite-002.*and 8 more/]);
  await clusters.getByRole("link", { name: "site-038" }).click();
  await expect(page.getByRole("heading", { level: 2 })).toHaveText(["site-038"]);
});

test("500 clusters with 10,000 services are shown in parts", async ({ page, simulation }) => {
  simulateFleet(simulation, 501);
  const pages = {
    "": "Show more (9,975 left)",
    fleet: "Show more (452 left)",
    links: "Show more links (489 left)",
    map: "Show more linked clusters (440 left)",
  };
  for (const [path, text] of Object.entries(pages)) {
    const began = performance.now();
    await page.goto(`${simulation.url}#/${path}`);
    await page.waitForFunction((text) => document.body.textContent.includes(text), text);
    expectWithin(`page /${path}`, performance.now() - began, 2000);
  }
  await expect(page.locator(".tiles .node").nth(1)).toHaveText(/site-017.*down/);
  await expect(page.locator(".clusters .panel")).toHaveCount(12);
  await inspect(page, "map-500");
  await page.getByRole("button", { name: "Show more clusters (488 left)" }).click();
  await expect(page.locator(".clusters .panel")).toHaveCount(24);
});

test("the start page follows an evacuation until it is rolled back", async ({
  page,
  simulation: { url, overrides },
}) => {
  const show = (change: Partial<EvacuationInfo>) => {
    overrides["/v1/status"] = {
      cluster: "iad",
      links,
      evacuations: [{ ...EVACUATION, ...change }],
    };
  };
  Object.assign(overrides, { "/v1/stats": stats(0, 5), "/v1/evacuations/preview": PREVIEW });
  show({ expires_at: Date.now() / 1000 + 3.5 * 3600 });
  await page.goto(url);
  const card = page.getByRole("article");
  await expect(card).toContainText(/zone AD-2 of iad40% moved.*all clusters.*alice.*in 3 h.*5%/);
  await expect(card.locator("tbody tr")).toHaveText([/ledger.billing.*no other copy.*31.0\/s/]);
  await expect(page.getByText("No problem found during 1 evacuation")).toBeVisible();

  show({
    state: "rolled-back",
    percent: 0,
    ended_at: Date.now() / 1000,
    reason: "web.shop <b>fails",
  });
  await expect(card).toContainText(/undone automatically.*web.shop <b>fails/);
  await expect(card).not.toContainText(/--undo|ledger/);
  await expect(page.getByText("An evacuation was rolled back")).toBeVisible();
  await inspect(page, "rolled-back");

  show({ cluster: "phx", zone: null, origin: "phx", state: "evacuated", started_at: null });
  await expect(card).toContainText("--cluster phx --undo in phx");
  await expect(card).not.toContainText("Expires");
});

test("the map marks evacuations, and says what remains", async ({
  page,
  simulation: { url, overrides },
}) => {
  const linked = { ...EVACUATION, cluster: "phx", zone: null };
  const show = (change: Partial<EvacuationInfo>) => {
    const evacuations = [{ ...EVACUATION, percent: 100, ...change }, linked];
    overrides["/v1/status"] = { cluster: "iad", links, evacuations };
  };
  Object.assign(overrides, { "/v1/stats": stats(0, 5), "/v1/evacuations/preview": PREVIEW });
  show({
    state: "partial",
    services: [{ service: "web.shop", state: "held", percent: 22, reason: "301 calls were shed" }],
    progress: { calls_per_second: 15, safe_to_stop: false, obstacles: ["1 open connection"] },
  });
  await page.goto(url);
  await page.getByRole("link", { name: "Map", exact: true }).click();
  const marked = page.locator(".node.evacuated");
  await expect(marked).toHaveText([/iad.*AD-2: 100% evacuated, 1 service impeded/, /phx.*40%/]);
  const card = page.getByRole("article", { name: "zone AD-2" });
  await card.locator("summary").click();
  await expect(card).toContainText(/Safe to stopno.*1 open connection.*held22%301 calls were shed/);
  await inspect(page, "map-evacuations");

  show({ progress: { calls_per_second: 0, safe_to_stop: true, obstacles: [] } });
  await expect(marked.first()).toContainText("safe to stop");
  show({ state: "rolled-back", percent: 0 });
  await expect(marked).toHaveText([/phx/]);
});

test("the start page says what a limit has left out", async ({
  page,
  simulation: { url, overrides },
}) => {
  overrides["/v1/stats"] = { ...stats(0, 5), gaps: ["some calls are not counted"] };
  await page.goto(url);
  await expect(page.getByText("No problem found, but the data is incomplete")).toBeVisible();
  await expect(page.getByRole("note")).toContainText("some calls are not counted");

  const symptom = {
    reason: "link-down",
    summary: "down",
    location: { kind: "link", name: "phx", cluster: "iad" },
  };
  const cause = {
    ...symptom,
    detail: "",
    remedy: "",
    since: null,
    affected: ["web.shop in iad"],
    omitted_affected: 650,
    symptoms: Array(50).fill(symptom),
    omitted_symptoms: 2950,
  };
  overrides["/v1/diagnose"] = { at: 0, checks: 1, causes: [cause], omitted: 1200 };
  await expect(page.getByText("1,201 problems")).toBeVisible();
  await expect(page.getByRole("article")).toContainText(/and 2,995 more.*and 650 more/);
});
