// Serves the bundle with a simulated admin API: 1,000 services in 10 clusters.

import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import type { EdgeStats, ServiceStats, StatsResponse, TrafficSummary } from "../src/api/traffic";
import { test as base } from "./browser";

const CLUSTERS = ["iad", "ord", "phx", "sjc", "fra", "ams", "gru", "syd", "nrt", "sin"];
const REGIONS = ["us-east", "us-west", "eu-central", "other", "asia"];
const NAMESPACES = "ads auth billing catalog data mail media search shop users".split(" ");
const TYPES: Record<string, string | undefined> = {
  js: "text/javascript",
  css: "text/css",
  svg: "image/svg+xml",
};

const serviceName = (n: number) => `service-${n}.${NAMESPACES[Math.floor(n / 10) % 10] ?? ""}`;
const clusterOf = (n: number) => CLUSTERS[Math.floor(n / 100)] ?? "";
const numbers = (length: number) => Array.from({ length }, (_, n) => n);

/** Seven services fail. All figures change with `round`. */
export function traffic(n: number, round: number): TrafficSummary {
  const rate = 5 + ((n * 37) % 400) + round;
  const failed = n % 150 === 42 ? rate * 6 : 0;
  const latency = 2 + (n % 40) + round;
  return {
    requests: rate * 60,
    failed_requests: failed,
    connections: 0,
    failed_connections: 0,
    retries: 0,
    requests_per_second: rate,
    connections_per_second: 0,
    bytes_per_second: rate * 900,
    success_ratio: 1 - failed / (rate * 60),
    p50_ms: latency,
    p95_ms: latency * 2,
    p99_ms: latency * 3,
    slow_requests: 0,
    failures: [],
  };
}

export function stats(round: number, services = 1000): StatsResponse {
  const service = (n: number): ServiceStats => ({
    service: serviceName(n),
    cluster: clusterOf(n),
    healthy_endpoints: 3,
    endpoints: 3,
    unreachable: false,
    traffic: traffic(n, round),
  });
  return {
    at: 0,
    window_seconds: 60,
    services: numbers(services).map(service),
    clusters: CLUSTERS.map((cluster, n) => ({
      cluster,
      region: REGIONS[Math.floor(n / 2)] ?? "",
      local: n === 0,
      incomplete: null,
      link_bytes_per_second: n * 1.3e6,
    })),
  };
}

/** Each service has two callers in the local cluster, which makes cycles there. */
export function edge(index: number, round: number): EdgeStats {
  const callee = index % 1000;
  const caller = serviceName((callee * 7 + (index < 1000 ? 1 : 12)) % 100);
  return {
    caller: `spiffe://iad/${caller}`,
    caller_name: caller,
    caller_cluster: "iad",
    caller_services: [caller],
    service: serviceName(callee),
    cluster: clusterOf(callee),
    traffic: traffic(callee, round),
  };
}

export const links = CLUSTERS.slice(1).map((cluster, n) => ({
  cluster,
  state: "up",
  via: [],
  paths: [],
  path_choice: "",
  gateways: [
    { transport: "udp", ports: [8, 8], rtt_us: 12_000 + n * 21_000, loss_in: 0, loss_out: 0 },
  ],
}));

function responses(round: number): Record<string, string | undefined> {
  return {
    "/v1/status": JSON.stringify({ cluster: "iad", workloads: 300, links }),
    "/v1/diagnose": JSON.stringify({ cluster: "iad", at: 0, checks: 1, causes: [] }),
    "/v1/gateways": "[]",
    "/v1/links": JSON.stringify(links),
    "/v1/stats": JSON.stringify(stats(round)),
    "/v1/edges": JSON.stringify({ edges: numbers(2000).map((index) => edge(index, round)) }),
  };
}

export interface Simulation {
  url: string;
  /** The paths of all requests so far. */
  requests: string[];
  /** Responses by path, which replace the usual ones. */
  overrides: Record<string, unknown>;
  /** While set, the API fails with this message. */
  failure?: string;
}

export const test = base.extend<{ simulation: Simulation }>({
  // eslint-disable-next-line no-empty-pattern -- Playwright requires a pattern here
  simulation: async ({}, provide) => {
    const rounds = [responses(0), responses(1)];
    const simulation: Simulation = { url: "", requests: [], overrides: {} };
    const server = createServer((request, response) => {
      const path = request.url?.split("?")[0] ?? "";
      simulation.requests.push(path);
      const usual = rounds[simulation.requests.filter((seen) => seen === path).length % 2]?.[path];
      const body =
        path in simulation.overrides ? JSON.stringify(simulation.overrides[path]) : usual;
      if (body && simulation.failure)
        response.writeHead(502).end(JSON.stringify({ message: simulation.failure }));
      else if (body) response.end(body);
      else {
        const file = /app\.js|app\.css|icon\.svg/.exec(path)?.[0] ?? "index.html";
        response.setHeader("content-type", TYPES[file.split(".")[1] ?? ""] ?? "text/html");
        void readFile(`${process.env.DASHBOARD_DIST ?? "dist"}/${file}`).then((content) =>
          response.end(content),
        );
      }
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    simulation.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/dashboard/`;
    await provide(simulation);
    server.close();
  },
});
