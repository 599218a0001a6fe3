import { readFileSync } from "node:fs";
import { defineConfig } from "vite";

const preactLicense = readFileSync("node_modules/preact/LICENSE", "utf8");

export default defineConfig({
  base: "./",
  build: {
    // The first releases that support light-dark().
    cssTarget: ["chrome123", "firefox120", "safari17.5"],
    modulePreload: false,
    rolldownOptions: {
      // The gateway embeds the files by these names.
      output: {
        entryFileNames: "app.js",
        assetFileNames: "app[extname]",
        postBanner: `/*! Includes Preact.\n\n${preactLicense}*/`,
      },
    },
  },
  // `npm run dev` takes its data from a running `causeway dashboard`.
  server: {
    proxy: process.env.CAUSEWAY_DASHBOARD
      ? { "/v1": { target: process.env.CAUSEWAY_DASHBOARD, changeOrigin: true } }
      : {},
  },
});
