// The applied and refused changes to the registry.

import type { AuditEntryInfo } from "../api/mesh";
import { useApi } from "../api/polling";
import { matches, Search } from "../components/controls";
import { Loaded, Page, Panel, Status } from "../components/layout";
import { type Column, numberColumn, Table, textColumn } from "../components/Table";
import { dateTime } from "../format";
import { useParameter } from "../router";

const COLUMNS: Column<AuditEntryInfo>[] = [
  numberColumn("Revision", (row) => row.revision),
  textColumn("Time", (row) => dateTime(row.at)),
  textColumn("Command", (row) => row.command),
  { ...textColumn("Subject", (row) => row.subject), kind: "long" },
  { ...textColumn("By", (row) => row.by), kind: "long" },
  {
    title: "Result",
    cell: ({ refused }) =>
      refused === null ? (
        <Status level="ok" text="applied" />
      ) : (
        <Status level="warning" text={`refused: ${refused}`} />
      ),
  },
];

function text(row: AuditEntryInfo): string {
  const result = row.refused === null ? "applied" : `refused ${row.refused}`;
  return `${row.command} ${row.subject} ${row.by} ${result}`;
}

export function AuditPage() {
  const entries = useApi<AuditEntryInfo[]>("/v1/audit?limit=1000");
  const [search, setSearch] = useParameter("search");
  return (
    <Page title="Audit log">
      <Panel
        title="Changes"
        note="the latest 1,000, newest first"
        controls={<Search label="Search changes" value={search} onChange={setSearch} />}
      >
        <Loaded from={entries}>
          {(rows) => (
            <Table
              label="Changes"
              columns={COLUMNS}
              rows={rows.filter((row) => matches(search, text(row)))}
              rowKey={(row) => `${row.revision} ${row.at} ${text(row)}`}
              empty="No change matches."
              limit={50}
            />
          )}
        </Loaded>
      </Panel>
    </Page>
  );
}
