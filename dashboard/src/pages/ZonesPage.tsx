// The calls and bytes that cross zones and regions.

import { useApi } from "../api/polling";
import type {
  LocalityResponse,
  NamespaceBytes,
  TransferParty,
  TransferStats,
} from "../api/traffic";
import { useWindow, WindowSelect } from "../components/controls";
import { Gaps, Loaded, Page, Panel } from "../components/layout";
import { Spills } from "../components/Spills";
import { type Column, numberColumn, Table, textColumn } from "../components/Table";
import { bytes, duration, NONE } from "../format";

const EMPTY = "No traffic between zones or regions was reported.";

const place = ({ region, zone }: TransferParty) => `${region}/${zone}`;

function bytesColumn<Row>(title: string, value: (row: Row) => number): Column<Row> {
  return numberColumn(title, value, (count) => bytes(count ?? 0));
}

const NAMESPACE_COLUMNS: Column<NamespaceBytes>[] = [
  textColumn("Namespace", (row) => row.namespace ?? NONE),
  bytesColumn("Sent to other zones", (row) => row.cross_zone_bytes),
  bytesColumn("Sent to other regions", (row) => row.cross_region_bytes),
];

const TRANSFER_COLUMNS: Column<TransferStats>[] = [
  textColumn("Caller", (row) => row.caller.namespace ?? NONE),
  textColumn("From", (row) => place(row.caller)),
  textColumn("Server", (row) => row.server.namespace ?? NONE),
  textColumn("To", (row) => place(row.server)),
  bytesColumn("Sent", (row) => row.bytes_to_server),
  bytesColumn("Received", (row) => row.bytes_to_client),
];

export function ZonesPage() {
  const traffic = useApi<LocalityResponse>(`/v1/locality?window=${useWindow()}`);
  const note = traffic.data && `Totals of the last ${duration(traffic.data.window_seconds)}`;
  return (
    <Page title="Zones and regions" note={note} controls={<WindowSelect />}>
      <Loaded from={traffic}>
        {(data) => (
          <>
            <Gaps of={[data]} />
            <Spills spills={data.spills} />
            <Panel title="Bytes by namespace" note="IP packets between sidecars, with all headers">
              <Table
                label="Bytes by namespace"
                columns={NAMESPACE_COLUMNS}
                rows={data.namespaces}
                rowKey={(row) => row.namespace ?? ""}
                empty={EMPTY}
              />
            </Panel>
            <Panel title="Bytes by caller and server" note="from, to and within this cluster">
              <Table
                label="Bytes by caller and server"
                columns={TRANSFER_COLUMNS}
                rows={data.transfers}
                rowKey={(row) => JSON.stringify([row.caller, row.server])}
                empty={EMPTY}
              />
            </Panel>
          </>
        )}
      </Loaded>
    </Page>
  );
}
