// The gateways of this cluster, and the sidecars that are attached to them.

import type { GatewayDetail, SidecarInfo, StatusResponse } from "../api/mesh";
import { FAST, useApi } from "../api/polling";
import { Causes, useDiagnosis } from "../components/Causes";
import { matches, Search } from "../components/controls";
import { Facts, Loaded, Page, Panel, Status } from "../components/layout";
import { type Column, numberColumn, Table, textColumn } from "../components/Table";
import { count, duration, list, micros, NONE, rate } from "../format";
import { causeLevel, concerns, gatewayHealth, worst } from "../health";
import { useParameter } from "../router";

export const GATEWAY_COLUMNS: Column<GatewayDetail>[] = [
  {
    title: "Gateway",
    cell: (row) => (
      <>
        {row.name} <span class="mono muted">{row.node}</span>
      </>
    ),
    order: (row) => row.name ?? row.node,
  },
  { title: "Status", cell: (row) => <Status {...gatewayHealth(row)} /> },
  textColumn("Registry role", (row) => row.registry),
  textColumn("Zone", (row) => row.zone),
];

export const byName = (a: GatewayDetail, b: GatewayDetail) =>
  (a.name ?? a.node).localeCompare(b.name ?? b.node);

const COLUMNS: Column<GatewayDetail>[] = [
  ...GATEWAY_COLUMNS,
  textColumn("Addresses", (row) => list(row.cluster_addrs)),
  textColumn("Release", (row) => row.release ?? NONE),
  numberColumn("Sidecars", (row) => row.attached),
  numberColumn("Packets", (row) => row.packets_per_second, rate),
  numberColumn("RTT", (row) => (row.alive ? row.rtt_us : null), micros),
  numberColumn("Uptime", (row) => (row.alive === false ? null : row.up_seconds), duration),
];

export const SIDECAR_COLUMNS: Column<SidecarInfo>[] = [
  textColumn("Identity", (row) => row.identity),
  { title: "Workload", cell: (row) => <span class="mono">{row.id}</span> },
  textColumn("Host", (row) => row.host),
];

function SidecarStatus({ sidecar }: { sidecar: SidecarInfo }) {
  const causes =
    useDiagnosis().data?.causes.filter((cause) =>
      concerns(cause, ({ location }) => location.name === sidecar.id),
    ) ?? [];
  const reasons = new Set([...causes, ...sidecar.problems].map(({ reason }) => reason));
  if (reasons.size === 0) return <Status level="ok" text="ok" />;
  return <Status level={worst(["warning", ...causes.map(causeLevel)])} text={list([...reasons])} />;
}

const CONDITION_COLUMNS: Column<SidecarInfo>[] = [
  ...SIDECAR_COLUMNS,
  {
    title: "Status",
    cell: (row) => <SidecarStatus sidecar={row} />,
  },
  textColumn("Transport", (row) => row.transport.toUpperCase()),
  numberColumn("RTT", (row) => row.gateway_rtt_us, micros),
  numberColumn(
    "CPU wait",
    (row) => row.cpu_wait_percent,
    (value) => `${count(value)}%`,
  ),
  numberColumn(
    "Clock offset",
    (row) => row.clock_offset_seconds,
    (value) => `${count(value)} s`,
  ),
];

function RespondingGateway({ status }: { status: StatusResponse }) {
  const dropped = Object.entries(status.packets.dropped).map(([why, n]) => `${count(n)} ${why}`);
  return (
    <Panel title="Responding gateway" note={status.names[status.node] ?? status.node}>
      <Facts
        facts={{
          Ready: status.ready ? "yes" : <Status level="critical" text={list(status.not_ready)} />,
          "Packets received": count(status.packets.received),
          Forwarded: count(status.packets.forwarded),
          Dropped: dropped.join(", ") || "0",
        }}
      />
    </Panel>
  );
}

export function GatewaysPage() {
  const gateways = useApi<GatewayDetail[]>("/v1/gateways", FAST);
  const sidecars = useApi<SidecarInfo[]>("/v1/sidecars");
  const status = useApi<StatusResponse>("/v1/status").data;
  const [search, setSearch] = useParameter("search");
  return (
    <Page
      title="Gateways"
      note={
        <>
          The gateways of linked clusters are listed under <a href="#/links">Links</a>.
        </>
      }
    >
      <Causes filter={({ location }) => ["gateway", "sidecar"].includes(location.kind)} />
      <Panel title="Gateways of this cluster">
        <Loaded from={gateways}>
          {(rows) => (
            <Table
              label="Gateways"
              columns={COLUMNS}
              rows={rows.toSorted(byName)}
              rowKey={(row) => row.node}
              empty="No gateway is registered."
            />
          )}
        </Loaded>
      </Panel>
      {status && <RespondingGateway status={status} />}
      <Panel
        title="Sidecars"
        controls={<Search label="Search sidecars" value={search} onChange={setSearch} />}
      >
        <Loaded from={sidecars}>
          {(rows) => (
            <Table
              label="Sidecars"
              columns={CONDITION_COLUMNS}
              rows={rows
                .filter((row) => matches(search, `${row.identity} ${row.host} ${row.id}`))
                .sort((a, b) => b.problems.length - a.problems.length)}
              rowKey={(row) => row.id}
              empty={search ? "No sidecar matches." : "No sidecar has reported its status."}
            />
          )}
        </Loaded>
      </Panel>
    </Page>
  );
}
