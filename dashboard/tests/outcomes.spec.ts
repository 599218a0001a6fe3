// How the dashboard shows outages, from simulated responses.

import { expect } from "@playwright/test";
import type {
  DiagnosedCause,
  LocalityResponse,
  ServiceActivity,
  TrafficSummary,
} from "../src/api/traffic";
import { capture, expectAccessible, panel, rows, setHidden } from "./browser";
import { edge, links, stats, test, traffic } from "./simulation";

const HEALTHY = traffic(0, 0);
const WAITING: TrafficSummary = {
  ...HEALTHY,
  requests: 0,
  requests_per_second: 0,
  bytes_per_second: 0,
  success_ratio: null,
  waiting_requests: 130,
  oldest_waiting_ms: 12_000,
};
const SPILL = {
  service: "service-0.ads",
  cluster: "phx",
  boundary: "region",
  reason: "load",
  calls: 1200,
  ratio: 0.4,
};

function failed(reason: string, party: string): TrafficSummary {
  const failures = [{ reason, party, count: HEALTHY.requests, example: "" }];
  return { ...HEALTHY, failed_requests: HEALTHY.requests, success_ratio: 0, failures };
}

function oneService(traffic: TrafficSummary) {
  const all = stats(0, 1);
  return { ...all, services: all.services.map((service) => ({ ...service, traffic })) };
}

test("the verdict follows the traffic, even without a diagnosed cause", async ({
  page,
  simulation,
}) => {
  const attention = "1 service needs attention";
  for (const [traffic, row, level, verdict] of [
    [WAITING, /waiting.*130, oldest 12.0 s/, "warning", attention],
    [{ ...WAITING, oldest_waiting_ms: 900 }, "waiting", "ok", "Everything is healthy"],
    [{ ...WAITING, overdue_requests: 100 }, "overdue", "critical", attention],
    [{ ...HEALTHY, shed_requests: 225 }, /shedding.*75.0% shed/, "warning", attention],
    [failed("cancelled", "client"), "client errors", "warning", attention],
    [failed("no-response", "application"), "failing", "critical", attention],
  ] as const) {
    simulation.overrides["/v1/stats"] = oneService(traffic);
    await page.goto(simulation.url);
    await expect(rows(page, "Services")).toContainText(row);
    await expect(page.locator(`.verdict:has(.${level})`)).toContainText(verdict);
  }
});

test("paused, old or incomplete data is never called healthy", async ({ page, simulation }) => {
  const [verdict, healthy] = [page.locator(".verdict"), oneService(HEALTHY)];
  simulation.overrides["/v1/stats"] = healthy;
  await page.goto(simulation.url);
  await expect(verdict).toContainText("Everything is healthy");
  await page.getByRole("button", { name: "Pause" }).click();
  await expect(verdict).toContainText("unknown");
  await page.getByRole("button", { name: "Resume" }).click();
  await expect(verdict).toContainText("Everything is healthy");
  await setHidden(page, true);
  await expect(verdict).toContainText("unknown");
  for (const cluster of healthy.clusters.slice(-1)) cluster.incomplete = "no answer";
  await setHidden(page, false);
  await expect(verdict).toContainText("no data from sin");
});

test("a service's page has routes, paths, parties, and the cause of its symptoms", async ({
  page,
  simulation,
}) => {
  const [service, hung] = ["service-0.ads", failed("no-response", "application")];
  const activity: ServiceActivity = {
    window_seconds: 60,
    clusters: oneService(hung).services,
    callers: [{ ...edge(0, 0), traffic: hung }],
    callees: [],
    endpoints: [
      { id: "94cacdcfb721554e", cluster: "iad", host: "ads-0", zone: "a", traffic: WAITING },
    ],
    routes: [{ name: "canary.ads", traffic: HEALTHY }],
    paths: [
      { name: 'GET /é\u202e\u009b\u2028\u{e0041}\x1b\r\\b"', traffic: HEALTHY },
      { name: "GET /orders/{id}", traffic: hung },
    ],
    spills: [SPILL],
    history: [],
    recent: [],
  };
  const location = { kind: "sidecar", name: "94cacdcfb721554e", cluster: "iad", service: null };
  const cause: DiagnosedCause = {
    reason: "",
    severity: "critical",
    party: "mesh",
    location: { ...location, host: "ads-0" },
    summary: "a sidecar is frozen",
    detail: "it sends nothing",
    remedy: "restart it",
    since: null,
    affected: [],
    symptoms: [{ reason: "", location: { ...location, service }, summary: "calls fail" }],
  };
  simulation.overrides = {
    [`/v1/stats/${service}`]: activity,
    [`/v1/services/${service}`]: { offers: [], left_out: [] },
    "/v1/diagnose": { at: 0, causes: [cause] },
    "/v1/resources/routes": { items: [], next: null },
    "/v1/resources/accesspolicies": { items: [], next: null },
    "/v1/tap": { events: [], skipped: 0, next: 0 },
  };
  await page.goto(`${simulation.url}#/service/${service}`);
  await expect(page.getByRole("article")).toContainText(/sidecar ads-0 in iad.*mesh.*calls fail/);
  await expect(rows(page, "Failures")).toContainText(/no-response.*application/);
  await expect(rows(page, "Endpoints")).toContainText(/^ads-0.*130, oldest/);
  await expect(rows(page, "Requests by route")).toContainText(/canary.ads.*5.0\/s100%2.0 ms/);
  await expect(rows(page, "Requests by path")).toContainText([
    /orders\/{id}.*no-response \(application\).*0.0%/,
    'GET /é\\u202e\\u009b\\u2028\\udb40\\udc41\\u001b\\u000d\\b"',
  ]);
  await expect(rows(page, "Calls that left their zone")).toContainText("40.0%");
  await capture(page, "outcomes");
  await expectAccessible(page);
});

test("the page of zones says what left, why, and how many bytes", async ({ page, simulation }) => {
  const caller = { namespace: "shop", region: "us-east", zone: "a" };
  const server = { namespace: "ads", region: "us-west", zone: "b" };
  const locality: LocalityResponse = {
    window_seconds: 60,
    spills: [SPILL, { ...SPILL, reason: "of-a-later-release", calls: 1, ratio: 0.0003 }],
    namespaces: [{ namespace: "ads", cross_zone_bytes: 0, cross_region_bytes: 3.5e9 }],
    transfers: [
      { caller, server, boundary: "region", bytes_to_server: 2e6, bytes_to_client: 3.5e9 },
    ],
    gaps: [],
  };
  simulation.overrides["/v1/locality"] = locality;
  await page.goto(simulation.url);
  await page.getByRole("link", { name: "Zones" }).click();
  await expect(rows(page, "Calls that left their zone")).toContainText([
    /region.*phx.*are busy.*1,200.*40.0%/,
    /of-a-later-release.*<0.1%/,
  ]);
  await expect(rows(page, "Bytes by namespace")).toContainText(/ads.*0 B.*3.5 GB/);
  await expect(rows(page, "Bytes by caller and server")).toContainText(
    /shop.*us-east\/a.*ads.*us-west\/b.*2.0 MB.*3.5 GB/,
  );
  await capture(page, "zones");
  await expectAccessible(page);
});

test("with a link down, calls are drawn once and clusters stay in their frames", async ({
  page,
  simulation,
}) => {
  // Calls that reached phx, and later ones that found no endpoint.
  const edges = [HEALTHY, failed("no-endpoint", "network")].map((traffic) => ({
    ...edge(200, 0),
    traffic,
  }));
  simulation.overrides = {
    "/v1/edges": { edges },
    "/v1/links": links.map((link) => (link.cluster === "phx" ? { ...link, state: "down" } : link)),
  };
  await page.goto(`${simulation.url}#/map`);
  await expect(page.getByRole("link", { name: "Link to phx" })).toContainText("down");
  const calls = panel(page, "Calls").getByRole("listitem");
  await expect(calls).not.toHaveCount(0);
  await capture(page, "link-down");
  expect.soft(await calls.allTextContents()).toEqual([expect.stringContaining("10.0/s, 50.0%")]);
  expect.soft(await page.locator("path.call").count()).toBe(1);
  const outside = await page.locator(".region").evaluateAll((regions) =>
    regions.flatMap((region) => {
      const { bottom } = region.getBoundingClientRect();
      const top = bottom - parseFloat(getComputedStyle(region, "::before").height);
      return [...region.querySelectorAll(".node")]
        .filter((node) => node.getBoundingClientRect().top < top)
        .map((node) => node.textContent);
    }),
  );
  expect(outside).toEqual([]);
});

test("calls in opposite directions do not cover each other", async ({ page, simulation }) => {
  const there = edge(0, 0);
  const back = { ...there, service: there.caller_name, caller_services: [there.service] };
  simulation.overrides["/v1/edges"] = { edges: [there, back] };
  await page.goto(`${simulation.url}#/map`);
  const arrows = page.locator("path.call");
  await expect(arrows).toHaveCount(2);
  const tops = await arrows.evaluateAll((all) => all.map((one) => one.getBoundingClientRect().top));
  expect(Math.max(...tops) - Math.min(...tops)).toBeGreaterThan(8);
});
