// The bar above every page: navigation, whether the data is live, and the theme.

import { useLayoutEffect, useState } from "preact/hooks";
import { hasCredential, signOut } from "../api/client";
import type { StatusResponse } from "../api/mesh";
import { paused, staleness, useApi, useNow } from "../api/polling";
import { clock, duration, plural } from "../format";
import { causeLevel, type Health, worst } from "../health";
import { useObservable } from "../observable";
import { problemCount, useDiagnosis } from "./Causes";
import { PauseButton, Select } from "./controls";
import { Message, Status } from "./layout";

const THEME_KEY = "causeway-theme";

function ThemeSelect() {
  const [theme, setTheme] = useState(localStorage.getItem(THEME_KEY) ?? "system");
  useLayoutEffect(() => {
    document.documentElement.dataset.theme = theme;
    localStorage.setItem(THEME_KEY, theme);
  }, [theme]);
  return (
    <Select
      label="Theme"
      value={theme}
      onChange={setTheme}
      options={[
        ["system", "System"],
        ["light", "Light"],
        ["dark", "Dark"],
      ]}
    />
  );
}

function Age({ since }: { since: number }) {
  const now = useNow();
  // Hidden from screen readers, which would repeat the alert every second.
  return <span aria-hidden="true"> ({duration((now - since) / 1000)} ago)</span>;
}

function ProblemCount() {
  const { data } = useDiagnosis();
  if (!data?.causes.length) return null;
  return (
    <span
      class={`count ${worst(data.causes.map(causeLevel))}`}
      role="img"
      aria-label={plural(problemCount(data), "problem")}
    >
      {problemCount(data)}
    </span>
  );
}

export function Header({
  pages,
  current,
}: {
  pages: { path: string; title: string; isClusterWide?: boolean }[];
  current: string;
}) {
  const status = useApi<StatusResponse>("/v1/status").data;
  const allowed = pages.filter((page) => !(page.isClusterWide && status?.namespaces));
  const stale = useObservable(staleness);
  const isPaused = useObservable(paused);
  const state: Health = isPaused
    ? { level: "warning", text: "Paused" }
    : stale
      ? { level: "critical", text: "Stale" }
      : status
        ? { level: "ok", text: "Live" }
        : { level: "idle", text: "Connecting" };
  return (
    <header>
      <div class="bar">
        <button class="skip" onClick={() => document.querySelector("h1")?.focus()}>
          Skip to content
        </button>
        <a class="brand" href="#/">
          <img src="icon.svg" alt="" width={22} height={22} />
          <span class="brand-name">Causeway</span>
          <span class="muted">
            {[status?.cluster, status?.namespaces?.join(", ")].filter(Boolean).join(": ")}
          </span>
        </a>
        <nav aria-label="Pages">
          {allowed.map(({ path, title }) => (
            <a key={path} href={`#/${path}`} aria-current={path === current ? "page" : undefined}>
              {title}
              {path === "" && <ProblemCount />}
            </a>
          ))}
        </nav>
        <div class="controls">
          <span role="status">
            <Status {...state} />
          </span>
          <PauseButton />
          <ThemeSelect />
          {hasCredential() && <button onClick={signOut}>Sign out</button>}
        </div>
      </div>
      {stale && (
        <p class="stale" role="alert">
          <strong>
            {stale.since === undefined ? (
              "Some data is missing"
            ) : (
              <>
                Showing data from {clock(stale.since / 1000)}
                <Age since={stale.since} />
              </>
            )}
            :
          </strong>{" "}
          <Message text={stale.why} />
        </p>
      )}
    </header>
  );
}
