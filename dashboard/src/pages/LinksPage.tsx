// The links to other clusters, and the paths to their gateways.

import type { LinkGatewayInfo, LinkInfo, LinkPathInfo } from "../api/mesh";
import { FAST, useApi } from "../api/polling";
import type { StatsResponse } from "../api/traffic";
import { Causes } from "../components/Causes";
import { matches, Search } from "../components/controls";
import {
  Empty,
  Facts,
  Figure,
  Figures,
  InParts,
  Loaded,
  Page,
  Panel,
  Status,
} from "../components/layout";
import { type Column, numberColumn, Table, textColumn } from "../components/Table";
import { count, dateTime, duration, list, micros, NONE, percent, throughput } from "../format";
import { type Health, linkHealth, linkQuality, RANK } from "../health";
import { useParameter } from "../router";

const FIRST_LINKS = 10;

function pathHealth({ transport, verdict, load_balanced, ports }: LinkGatewayInfo): Health {
  if (verdict?.startsWith("one-way")) return { level: "critical", text: verdict };
  if (load_balanced && ports[1] === 0) return { level: "ok", text: "load balanced" };
  if (transport === null) return { level: "critical", text: "down" };
  return transport === "tcp" ? { level: "warning", text: "TCP only" } : { level: "ok", text: "up" };
}

const loss = (value?: number | null) => (value == null ? NONE : `${value}%`);

const COLUMNS: Column<LinkGatewayInfo>[] = [
  { title: "Gateway", cell: (row) => <span class="mono">{row.node}</span> },
  { title: "Status", cell: (row) => <Status {...pathHealth(row)} /> },
  textColumn("Address", (row) => row.addr),
  textColumn("Transport", (row) => row.transport?.toUpperCase() ?? NONE),
  { title: "Working ports", kind: "number", cell: (row) => row.ports.join(" of ") },
  numberColumn("RTT", (row) => row.rtt_us, micros),
  numberColumn("Loss in", (row) => row.loss_in, loss),
  numberColumn("Loss out", (row) => row.loss_out, loss),
];

const PATH_COLUMNS: Column<LinkPathInfo>[] = [
  textColumn("Path", (row) => row.name),
  textColumn("State", (row) => (row.preferred ? `${row.state} (preferred)` : row.state)),
  numberColumn("RTT", (row) => row.rtt_us, micros),
  numberColumn("Loss out", (row) => row.loss, loss),
  numberColumn("Traffic out", (row) => row.bytes_per_second, throughput),
];

function Link({ link, bytesPerSecond }: { link: LinkInfo; bytesPerSecond?: number }) {
  const quality = linkQuality(link);
  return (
    <Panel
      title={link.cluster}
      note={`region ${link.region}`}
      controls={<Status {...linkHealth(link)} />}
    >
      <Figures>
        <Figure label="RTT">{micros(quality.rttUs)}</Figure>
        <Figure label="Loss">{percent(quality.loss)}</Figure>
        <Figure label="Throughput">{throughput(bytesPerSecond)}</Figure>
        <Figure label="Imported services">{count(link.imports)}</Figure>
        <Figure label="Exported services">{count(link.exports)}</Figure>
      </Figures>
      <Table
        label={`Gateways of ${link.cluster}`}
        columns={COLUMNS}
        rows={link.gateways}
        rowKey={(row) => `${row.node} ${row.addr}`}
        empty="No gateway is known."
      />
      <Table
        label={`Paths to ${link.cluster}`}
        columns={PATH_COLUMNS}
        rows={link.paths}
        rowKey={(row) => String(link.paths.indexOf(row))}
        empty="No path is measured."
      />
      <Facts
        facts={{
          "Path choice": link.path_choice,
          ...(link.stale_for !== null && { "Stale for": duration(link.stale_for) }),
          ...((link.paused || link.peer_paused) && {
            "Paused by": link.paused ? "this cluster" : link.cluster,
          }),
          ...(link.via.length > 0 && { "Reached via": list(link.via) }),
          "Trust domain": link.trust_domain,
          Established: dateTime(link.established_at),
          Kind: link.federated ? "federation" : "pairwise",
          Release: link.release ?? NONE,
          "Merged namespaces": link.merge_namespaces.includes("*")
            ? "all"
            : list(link.merge_namespaces),
          "When stale":
            typeof link.stale === "string"
              ? link.stale
              : `eject after ${duration(link.stale["eject-after"].seconds)}`,
          Transit: link.transit ? "on" : "off",
          ...(link.refused.length > 0 && {
            "Refused offers": link.refused.map((why) => <p key={why}>{why}</p>),
          }),
        }}
      />
    </Panel>
  );
}

export function LinksPage() {
  const links = useApi<LinkInfo[]>("/v1/links", FAST);
  const clusters = useApi<StatsResponse>("/v1/stats?window=10").data?.clusters;
  const [search, setSearch] = useParameter("search");
  const rank = (link: LinkInfo) => (link.cluster === search ? -1 : RANK[linkHealth(link).level]);
  const selected = (links.data ?? [])
    .filter((link) => matches(search, `${link.cluster} ${link.region} ${link.state}`))
    .sort((a, b) => rank(a) - rank(b));
  return (
    <Page
      title="Links"
      controls={<Search label="Search links" value={search} onChange={setSearch} />}
      note="Paths are measured from the gateway that serves this page."
    >
      <Causes filter={({ location }) => location.kind === "link"} />
      <Loaded from={links}>
        {(data) =>
          data.length === 0 ? (
            <Empty>
              This cluster has no links. Start one with <code>causeway link invite</code>.
            </Empty>
          ) : selected.length === 0 ? (
            <Empty>No link matches.</Empty>
          ) : (
            <InParts noun="links" size={FIRST_LINKS}>
              {selected.map((link) => (
                <Link
                  key={link.cluster}
                  link={link}
                  bytesPerSecond={
                    clusters?.find(({ cluster }) => cluster === link.cluster)?.link_bytes_per_second
                  }
                />
              ))}
            </InParts>
          )
        }
      </Loaded>
    </Page>
  );
}
