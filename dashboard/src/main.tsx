// Starts the dashboard and selects the page.

import { render } from "preact";
import { useErrorBoundary, useLayoutEffect, useRef } from "preact/hooks";
import { refusal } from "./api/client";
import { Header } from "./components/Header";
import { Empty, Page } from "./components/layout";
import { SignIn } from "./components/SignIn";
import { useObservable } from "./observable";
import { AuditPage } from "./pages/AuditPage";
import { CertificatesPage } from "./pages/CertificatesPage";
import { EgressPage } from "./pages/EgressPage";
import { FleetPage } from "./pages/FleetPage";
import { GatewaysPage } from "./pages/GatewaysPage";
import { LinksPage } from "./pages/LinksPage";
import { MapPage } from "./pages/MapPage";
import { OverviewPage } from "./pages/OverviewPage";
import { RegistryPage } from "./pages/RegistryPage";
import { ServicePage } from "./pages/ServicePage";
import { ZonesPage } from "./pages/ZonesPage";
import { usePath } from "./router";
import "./styles/base.css";
import "./styles/components.css";
import "./styles/map.css";

const PAGES = [
  { path: "", title: "Overview", Content: OverviewPage },
  { path: "map", title: "Map", Content: MapPage },
  { path: "fleet", title: "Fleet", Content: FleetPage, isClusterWide: true },
  { path: "links", title: "Links", Content: LinksPage, isClusterWide: true },
  { path: "zones", title: "Zones", Content: ZonesPage },
  { path: "gateways", title: "Gateways", Content: GatewaysPage, isClusterWide: true },
  { path: "egress", title: "Egress", Content: EgressPage },
  { path: "certificates", title: "Certificates", Content: CertificatesPage, isClusterWide: true },
  { path: "registry", title: "Registry", Content: RegistryPage, isClusterWide: true },
  { path: "audit", title: "Audit log", Content: AuditPage, isClusterWide: true },
];

function CurrentPage({ path }: { path: string }) {
  const error: unknown = useErrorBoundary()[0];
  if (error instanceof Error)
    return (
      <Page title="This page failed">
        <Empty>{error.message}. Reload it, in case the gateway was upgraded.</Empty>
      </Page>
    );
  const service = /^service\/([\w-]+\.[\w.-]+)$/.exec(path)?.[1];
  if (service) return <ServicePage service={service} />;
  const page = PAGES.find((page) => page.path === path);
  return page ? (
    <page.Content />
  ) : (
    <Page title="Page not found">
      <Empty>
        There is no page “{path}”. Search for services on the <a href="#/map">map</a>.
      </Empty>
    </Page>
  );
}

function App() {
  const path = usePath();
  const refused = useObservable(refusal);
  const previous = useRef(path);
  useLayoutEffect(() => {
    if (previous.current === path) return;
    previous.current = path;
    // Makes screen readers announce the new page.
    document.querySelector("h1")?.focus();
    scrollTo(0, 0);
  }, [path]);
  if (refused) return <SignIn refused={refused === "invalid"} />;
  return (
    <>
      <Header pages={PAGES} current={path} />
      <main>
        <CurrentPage key={path} path={path} />
      </main>
    </>
  );
}

document.addEventListener("keydown", (event) => {
  const search = document.querySelector<HTMLElement>("input[type=search]");
  if (event.key !== "/" || !search || event.target instanceof HTMLInputElement) return;
  event.preventDefault();
  search.focus();
});

render(<App />, document.getElementById("app") ?? document.body);
