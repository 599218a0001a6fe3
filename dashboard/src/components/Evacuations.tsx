// Evacuations: their progress and expiry, the services that stay, and why one was undone.

import { useState } from "preact/hooks";
import type {
  EvacuatedService,
  EvacuationInfo,
  EvacuationPreview,
  EvacuationProgress,
  ImpededService,
} from "../api/fleet";
import { SLOW, useApi, useNow } from "../api/polling";
import { count, dateTime, duration, NONE, plural, rate } from "../format";
import { type Health, RANK } from "../health";
import { Facts, InParts, Loaded, Message, Status } from "./layout";
import { type Column, numberColumn, Table, textColumn } from "./Table";
import { ServiceLink } from "./traffic";

const FIRST_EVACUATIONS = 5;
/** How many start expanded. Each of those makes the gateway examine all services. */
const EXPANDED = 2;

const COLUMNS: Column<EvacuatedService>[] = [
  {
    title: "Service that stays",
    cell: (row) => <ServiceLink service={row.service} />,
    order: (row) => row.service,
  },
  textColumn("Calls that stay", (row) => (row.effect === "stays" ? "all" : "some")),
  { title: "Why", kind: "long", cell: (row) => <Message text={row.notes.join("; ") || NONE} /> },
  numberColumn("Endpoints", (row) => row.endpoints),
  numberColumn("Rate", (row) => row.calls_per_second, rate),
];

const RESTRICTED_COLUMNS: Column<ImpededService>[] = [
  {
    title: "Impeded service",
    cell: (row) => <ServiceLink service={row.service} />,
    order: (row) => row.service,
  },
  textColumn("State", (row) => row.state.replace("-", " ")),
  textColumn("Moved", (row) => `${row.percent}%`),
  { title: "Why", kind: "long", cell: (row) => <Message text={row.reason ?? NONE} /> },
];

export function isActive({ state }: EvacuationInfo): boolean {
  return !["undone", "expired", "rolled-back"].includes(state);
}

function health(evacuation: EvacuationInfo): Health {
  const text = evacuation.state.replace("-", " ");
  if (evacuation.state === "rolled-back") return { level: "critical", text };
  return { level: isActive(evacuation) ? "warning" : "idle", text };
}

function target({ cluster, zone }: EvacuationInfo): string {
  return zone === null ? `cluster ${cluster}` : `zone ${zone} of ${cluster}`;
}

/** What qualifies the percentage, in a few words. */
export function evacuationNote({ services = [], progress }: EvacuationInfo): string {
  if (services.length > 0) return `, ${plural(services.length, "service")} impeded`;
  return progress?.safe_to_stop ? ", safe to stop" : "";
}

function safety({ safe_to_stop, obstacles, calls_per_second }: EvacuationProgress): string {
  return safe_to_stop ? "yes" : `no (${rate(calls_per_second)}): ${obstacles.join("; ")}`;
}

function Staying({ of }: { of: EvacuationInfo }) {
  const query = new URLSearchParams({ cluster: of.cluster, ...(of.zone && { zone: of.zone }) });
  const preview = useApi<EvacuationPreview>(`/v1/evacuations/preview?${query.toString()}`, SLOW);
  const impeded = new Set(of.services?.map(({ service }) => service));
  const none = impeded.size > 0 ? "No other service" : "No service";
  return (
    <Loaded from={preview}>
      {({ services, warnings = [] }) => (
        <>
          {warnings.map(({ message }) => (
            <p key={message} class="empty value warning">
              <Message text={message} />
            </p>
          ))}
          <Table
            label={`Services that stay in ${target(of)}`}
            columns={COLUMNS}
            rows={services.filter((row) => row.effect !== "moves" && !impeded.has(row.service))}
            rowKey={(row) => row.service}
            limit={5}
            empty={`${none} stays (${count(services.length)} with endpoints there).`}
          />
        </>
      )}
    </Loaded>
  );
}

function Expiry({ at }: { at: number }) {
  return (
    <>
      {dateTime(at)} (in {duration(at - useNow() / 1000)})
    </>
  );
}

/** A linked cluster chooses the names of its zones, and this is pasted into a shell. */
function zoneFlag(zone: string | null): string {
  if (zone === null) return "";
  return ` --zone ${/^[\w.:-]+$/.test(zone) ? zone : `'${zone.replaceAll("'", "'\\''")}'`}`;
}

function Details({ of }: { of: EvacuationInfo }) {
  const { cluster, zone, origin, started_at, ended_at, expires_at, max_error_increase } = of;
  const isLeaving = isActive(of) && of.state !== "restoring";
  const ramp = `with a ramp of ${duration(of.ramp_seconds)}`;
  const undo = `causeway evacuate --cluster ${cluster}${zoneFlag(zone)} --undo`;
  return (
    <>
      <Facts
        facts={{
          ...(of.reason !== null && { Why: <Message text={of.reason} /> }),
          ...(of.progress && { "Safe to stop": safety(of.progress) }),
          Callers: origin === cluster ? "in all clusters" : `only those in ${origin}`,
          Started:
            started_at === null
              ? `in ${origin}, whose dashboard has the details`
              : `${dateTime(started_at)} by ${of.by ?? NONE}, ${ramp}`,
          ...(ended_at !== null && { Ended: dateTime(ended_at) }),
          ...(isLeaving &&
            started_at !== null && {
              Expires: expires_at === null ? "never" : <Expiry at={expires_at} />,
              Rollback:
                max_error_increase === null
                  ? "off"
                  : `if ${max_error_increase}% more of a service's moved calls fail`,
            }),
          ...(isLeaving && {
            "To undo": (
              <>
                <code>{undo}</code> in {origin}
              </>
            ),
          }),
        }}
      />
      {of.services && (
        <Table
          label={`Impeded services of ${target(of)}`}
          columns={RESTRICTED_COLUMNS}
          rows={of.services}
          rowKey={(row) => row.service}
          limit={5}
          empty="No service is impeded."
        />
      )}
      {isLeaving && <Staying of={of} />}
    </>
  );
}

function Evacuation({ of, expanded }: { of: EvacuationInfo; expanded: boolean }) {
  const [isOpen, setOpen] = useState(expanded);
  const title = `Evacuation of ${target(of)}`;
  return (
    <article class={`cause evacuation ${health(of).level}`} aria-label={title}>
      <details open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
        <summary class="cause-head">
          <Status {...health(of)} />
          <h2>
            {title}
            {of.state === "rolled-back" && " was undone automatically"}
          </h2>
          {isActive(of) && (
            <>
              <progress max={100} value={of.percent} aria-hidden="true" />
              <span>
                {of.percent}% moved{evacuationNote(of)}
              </span>
            </>
          )}
        </summary>
        {isOpen && <Details of={of} />}
      </details>
    </article>
  );
}

/** Those that were rolled back come first, then the current ones. */
export function Evacuations({
  all = [],
  expanded = EXPANDED,
}: {
  all?: EvacuationInfo[];
  expanded?: number;
}) {
  if (all.length === 0) return null;
  return (
    <section class="causes" aria-label="Evacuations">
      <InParts noun="evacuations" size={FIRST_EVACUATIONS}>
        {all
          .toSorted((a, b) => RANK[health(a).level] - RANK[health(b).level])
          .map((of, rank) => (
            <Evacuation
              key={`${of.origin} ${target(of)} ${of.started_at ?? ""}`}
              of={of}
              expanded={rank < expanded && health(of).level !== "idle"}
            />
          ))}
      </InParts>
    </section>
  );
}
