// Runs `causeway demo` and `causeway dashboard` for the tests of one worker.

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { test as base } from "./browser";

interface DemoInfo {
  context_dir: string;
  fault_url: string;
  gateways: { name: string; cluster: string; pid: number; voter: boolean; admin: string }[];
}

export interface Demo extends DemoInfo {
  /** The address that signs in to the dashboard of iad. */
  url: string;
  /** Runs a command in iad and returns its output. */
  run: (args: string[], input?: string) => string;
}

export async function firstLine(child: ChildProcess): Promise<string> {
  if (child.stdout)
    for await (const line of createInterface(child.stdout)) {
      child.stdout.resume();
      return line;
    }
  throw new Error(`${child.spawnargs.join(" ")} ended without output`);
}

export async function stop(child: ChildProcess): Promise<void> {
  if (child.kill("SIGINT")) await once(child, "exit");
}

export const test = base.extend<object, { demo: Demo }>({
  demo: [
    // eslint-disable-next-line no-empty-pattern -- Playwright requires a pattern here
    async ({}, provide) => {
      const binary = process.env.CAUSEWAY_BIN ?? "../target/debug/causeway";
      const env = { ...process.env };
      const children: ChildProcess[] = [];
      const start = (args: string[]) => {
        const child = spawn(binary, args, { env, stdio: ["ignore", "pipe", "inherit"] });
        children.unshift(child);
        return firstLine(child);
      };
      try {
        const info = JSON.parse(
          await start(["demo", "--clusters", "3", "--traffic", "-o", "json"]),
        ) as DemoInfo;
        Object.assign(env, { CAUSEWAY_CONTEXT_DIR: info.context_dir, CAUSEWAY_CONTEXT: "iad" });
        const url = await start(["dashboard", "--port", "0", "--no-open"]);
        const run = (args: string[], input?: string) =>
          execFileSync(binary, args, { env, input, encoding: "utf8" });
        await provide({ ...info, url, run });
      } finally {
        for (const child of children) await stop(child);
      }
    },
    { scope: "worker", timeout: 240_000 },
  ],
});
