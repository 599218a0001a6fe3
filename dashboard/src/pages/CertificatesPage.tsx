// The certificate authority, the certificates of workloads, and revocations.

import type { CaInfo, RevocationInfo, SidecarInfo, StatusResponse } from "../api/mesh";
import { useApi } from "../api/polling";
import { Causes, useDiagnosis } from "../components/Causes";
import { Facts, Loaded, Message, Page, Panel, Status } from "../components/layout";
import { type Column, Table, textColumn } from "../components/Table";
import { count, dateTime, duration, list, NONE } from "../format";
import { SIDECAR_COLUMNS } from "./GatewaysPage";

function Expiry({ at }: { at: number | null }) {
  // The gateway's clock decides, not the browser's.
  const now = useDiagnosis().data?.at ?? Date.now() / 1000;
  if (at === null) return <>{NONE}</>;
  return (
    <>
      {at > now ? `in ${duration(at - now)}` : <Status level="critical" text="expired" />}{" "}
      <span class="muted">{dateTime(at)}</span>
    </>
  );
}

const ROOT_COLUMNS: Column<CaInfo["roots"][number]>[] = [
  { title: "Root (SHA-256)", cell: (row) => <span class="mono">{row.fingerprint}</span> },
  textColumn("State", (row) => row.state),
  textColumn("In use", (row) => (row.in_use ? "yes" : "no")),
  { title: "Expires", cell: (row) => <Expiry at={row.not_after} /> },
];

const WORKLOAD_COLUMNS: Column<SidecarInfo>[] = [
  ...SIDECAR_COLUMNS,
  {
    title: "Expires",
    cell: (row) => <Expiry at={row.svid_expires_at} />,
    order: (row) => row.svid_expires_at,
  },
];

const REVOCATION_COLUMNS: Column<RevocationInfo>[] = [
  textColumn("Subject", (row) => row.subject),
  textColumn("Issued before", (row) => dateTime(row.issued_before)),
  textColumn("Ends", (row) => dateTime(row.ends_at)),
  textColumn("By", (row) => row.by),
];

function Authority({ ca }: { ca: CaInfo }) {
  const status = useApi<StatusResponse>("/v1/status").data;
  return (
    <>
      <Table
        label="Roots"
        columns={ROOT_COLUMNS}
        rows={ca.roots}
        rowKey={(row) => row.fingerprint}
        empty="No root is trusted."
      />
      <Facts
        facts={{
          ...(ca.warning !== null && {
            Warning: (
              <span class="value warning">
                <Message text={ca.warning} />
              </span>
            ),
          }),
          "Trust domain": ca.trust_domain,
          "Signer activated": dateTime(ca.activated_at),
          Intermediates: count(ca.intermediates.length),
          Rotation: ca.rotating ? "in progress" : "none",
          ...(ca.waits_for.length > 0 && { "Waits for": list(ca.waits_for) }),
          "This gateway's certificate expires": <Expiry at={status?.svid_expires_at ?? null} />,
        }}
      />
    </>
  );
}

export function CertificatesPage() {
  const ca = useApi<CaInfo>("/v1/ca");
  const sidecars = useApi<SidecarInfo[]>("/v1/sidecars");
  const revocations = useApi<RevocationInfo[]>("/v1/revocations");
  return (
    <Page title="Certificates">
      <Causes
        filter={({ location, reason }) =>
          location.kind === "certificate" || reason.includes("certificate")
        }
      />
      <Panel title="Certificate authority">
        <Loaded from={ca}>{(data) => <Authority ca={data} />}</Loaded>
      </Panel>
      <Panel title="Workload certificates" note="earliest expiry first">
        <Loaded from={sidecars}>
          {(rows) => (
            <Table
              label="Workload certificates"
              columns={WORKLOAD_COLUMNS}
              rows={rows.toSorted((a, b) => a.svid_expires_at - b.svid_expires_at)}
              rowKey={(row) => row.id}
              empty="No sidecar has reported its status."
            />
          )}
        </Loaded>
      </Panel>
      <Panel title="Revocations">
        <Loaded from={revocations}>
          {(rows) => (
            <Table
              label="Revocations"
              columns={REVOCATION_COLUMNS}
              rows={rows}
              rowKey={(row) => row.subject}
              empty="No certificate is revoked."
            />
          )}
        </Loaded>
      </Panel>
    </Page>
  );
}
