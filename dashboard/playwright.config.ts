import { execSync } from "node:child_process";
import { defineConfig } from "@playwright/test";

export default defineConfig({
  testDir: "tests",
  testIgnore: process.env.LARGE_CLUSTER_SERVICES ? [] : ["large.spec.ts"],
  // The demo has fixed addresses, and its tests build on each other.
  workers: 1,
  forbidOnly: true,
  reporter: "list",
  timeout: 180_000,
  expect: { timeout: 40_000 },
  use: {
    viewport: { width: 1360, height: 800 },
    screenshot: "only-on-failure",
    launchOptions: {
      executablePath: process.env.CHROMIUM ?? execSync("command -v chromium").toString().trim(),
      args: ["--disable-gpu", "--disable-quic", "--disable-sync"],
    },
  },
});
