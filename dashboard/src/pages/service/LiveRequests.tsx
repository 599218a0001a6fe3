// The latest requests to a service, from a tap on this cluster's sidecars.

import { get } from "../../api/client";
import { FAST, usePolled } from "../../api/polling";
import type { TapEventInfo, TapPage } from "../../api/traffic";
import { Checkbox, PauseButton } from "../../components/controls";
import { Loaded, Panel } from "../../components/layout";
import { type Column, Table } from "../../components/Table";
import { bytes, clock, count, millis, NONE } from "../../format";
import { useParameter } from "../../router";

const MAX_EVENTS = 200;

type Row = TapEventInfo & { number: number };

interface Tap {
  /** Newest first. */
  rows: Row[];
  skipped: number;
  next: number;
}

async function readTap(query: string, previous?: Tap): Promise<Tap> {
  const page = await get<TapPage>(`/v1/tap?${query}${previous ? `&after=${previous.next}` : ""}`);
  const first = (previous?.rows[0]?.number ?? 0) + 1;
  const added = page.events.map((event, index) => ({ ...event, number: first + index })).reverse();
  return {
    rows: [...added, ...(previous?.rows ?? [])].slice(0, MAX_EVENTS),
    skipped: (previous?.skipped ?? 0) + page.skipped,
    next: page.next,
  };
}

function outcome({ status, grpc_status, failure }: Row): string {
  const code = grpc_status === null ? status : `gRPC ${grpc_status}`;
  const reason = failure !== null && !/^(http|grpc)-\d+$/.test(failure) ? failure : null;
  return [code, reason].filter((part) => part !== null).join(" ") || (failure ?? "ok");
}

const COLUMNS: Column<Row>[] = [
  {
    title: "Time",
    cell: (row) => `${clock(row.at_ms / 1000)}.${String(row.at_ms % 1000).padStart(3, "0")}`,
  },
  {
    title: "Caller",
    cell: (row) => `${row.caller_name ?? "unknown"} in ${row.caller_cluster ?? NONE}`,
  },
  { title: "To", cell: (row) => row.cluster ?? NONE },
  { title: "Side", cell: (row) => row.observed_by },
  {
    title: "Request",
    kind: "long",
    cell: (row) => (
      <span class="mono">
        {row.method ? `${row.method} ${row.path ?? ""}` : `${row.protocol} port ${row.port}`}
      </span>
    ),
  },
  {
    title: "Status",
    cell: (row) => (
      <span class={row.failure ? "value critical" : ""}>
        {outcome(row)}
        {row.party && ` (${row.party})`}
      </span>
    ),
  },
  { title: "Duration", kind: "number", cell: (row) => millis(row.duration_ms) },
  { title: "Response", kind: "number", cell: (row) => bytes(row.bytes_to_client) },
  { title: "Trace ID", cell: (row) => <span class="mono muted">{row.trace_id ?? NONE}</span> },
];

export function LiveRequests({ service }: { service: string }) {
  const [failed, setFailed] = useParameter("failed");
  const [path, setPath] = useParameter("path");
  const query = new URLSearchParams({
    service,
    ...(failed && { failed: "true" }),
    ...(path && { path }),
  }).toString();
  const tap = usePolled<Tap>(`tap ${query}`, (previous) => readTap(query, previous), FAST);
  const skipped = tap.data?.skipped ? `; ${count(tap.data.skipped)} skipped` : "";
  // Each filter starts a tap, of which there are few, so the path applies on Enter.
  const controls = (
    <>
      <input
        key={path}
        aria-label="Path prefix"
        placeholder="Path prefix, then Enter"
        spellcheck={false}
        defaultValue={path}
        onChange={(event) => setPath(event.currentTarget.value.trim())}
      />
      <Checkbox
        label="Failures only"
        value={failed !== ""}
        onChange={(on) => setFailed(on ? "1" : "")}
      />
      <PauseButton />
    </>
  );
  return (
    <Panel
      title="Live requests"
      note={`seen by this cluster's sidecars${skipped}`}
      controls={controls}
    >
      <div class="live">
        <Loaded from={tap}>
          {({ rows }) => (
            <Table
              label="Live requests"
              columns={COLUMNS}
              rows={rows}
              rowKey={(row) => row.number}
              empty="Waiting for requests…"
              limit={15}
            />
          )}
        </Loaded>
      </div>
    </Panel>
  );
}
