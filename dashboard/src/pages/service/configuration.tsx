// The routes and access policies of a service, and what the policies deny.

import { getResources } from "../../api/client";
import type { AccessPolicySpec, AccessReport, ResourceDocument, RouteSpec } from "../../api/mesh";
import { SLOW, useApi, usePolled } from "../../api/polling";
import type { EdgeStats } from "../../api/traffic";
import { Empty, Facts, Loaded, Panel, Status } from "../../components/layout";
import { type Column, numberColumn, Table, textColumn } from "../../components/Table";
import { list } from "../../format";
import { failureRows, FailureTable } from "./tables";

function useResources<Spec>(kind: string) {
  return usePolled(kind, () => getResources<ResourceDocument<Spec>>(kind), SLOW);
}

function isSet(value: unknown): boolean {
  return value != null && (typeof value !== "object" || Object.keys(value).length > 0);
}

/** A value of a document, in the style of YAML's flow collections. */
function flow(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(flow).join(", ")}]`;
  if (typeof value !== "object" || value === null) return String(value);
  const fields = Object.entries(value).filter(([, field]) => isSet(field));
  return `{ ${fields.map(([name, field]) => `${name}: ${flow(field)}`).join(", ")} }`;
}

function Fields({ of }: { of: Record<string, unknown> }) {
  const lines = (value: unknown) =>
    (Array.isArray(value) ? value : [value]).map((item, index) => (
      <p key={index} class="mono">
        {flow(item)}
      </p>
    ));
  return (
    <Facts
      facts={Object.fromEntries(
        Object.entries(of)
          .filter(([, value]) => isSet(value))
          .map(([name, value]) => [name, lines(value)]),
      )}
    />
  );
}

export function Routes({ service }: { service: string }) {
  const routes = useResources<RouteSpec>("routes");
  const own =
    routes.data?.filter(({ spec }) => spec.parentRefs?.some(({ name }) => name === service)) ?? [];
  return (
    <Panel title="Routes" note="of this cluster">
      <Loaded from={routes}>
        {() =>
          own.length === 0 ? (
            <Empty>No route applies. Requests go to the nearest healthy endpoints.</Empty>
          ) : (
            own.map(({ metadata, spec }) => (
              <div key={metadata.name} class="document">
                <h3>{metadata.name}</h3>
                <Fields of={{ parentRefs: spec.parentRefs }} />
                {spec.rules?.map((rule, index) => (
                  <Fields key={index} of={{ rule: index, ...rule }} />
                ))}
              </div>
            ))
          )
        }
      </Loaded>
    </Panel>
  );
}

function Policy({ metadata, spec }: ResourceDocument<AccessPolicySpec>) {
  const isDryRun = spec.mode === "dry-run";
  return (
    <div class="document">
      <h3>
        {metadata.name}{" "}
        <Status level={isDryRun ? "idle" : "ok"} text={isDryRun ? "dry run" : "enforced"} />
      </h3>
      {isSet(spec.jwt) && (
        <Fields of={{ "token issuers": spec.jwt?.map(({ issuer }) => issuer) }} />
      )}
      {spec.rules?.map(({ action, from, to, when }, index) => (
        <Fields
          key={index}
          of={{ [`${action} from`]: isSet(from) ? from : "any caller", to, when }}
        />
      ))}
      {isSet(spec.externalAuth) && <Fields of={{ "external authorization": spec.externalAuth }} />}
      {(isSet(spec.rules) || !isSet(spec.externalAuth)) && (
        <p class="muted">{isDryRun ? "Would deny" : "Denies"} everything that no rule allows.</p>
      )}
    </div>
  );
}

const DRY_RUN_COLUMNS: Column<AccessReport["refusals"][number]>[] = [
  { ...textColumn("Caller", (row) => row.caller), kind: "long" },
  textColumn("Policy", (row) => list(row.policies)),
  { ...textColumn("Latest", (row) => row.last), kind: "long" },
  numberColumn("Count", (row) => row.count),
];

function DryRunReport({ service }: { service: string }) {
  const report = useApi<AccessReport>("/v1/access/report", SLOW);
  return (
    <>
      <h3 class="subhead">Would be denied</h3>
      <Loaded from={report}>
        {({ refusals }) => (
          <Table
            label="Would be denied"
            columns={DRY_RUN_COLUMNS}
            rows={refusals.filter((row) => row.service === service)}
            rowKey={(row) => `${row.caller} ${list(row.policies)} ${row.last}`}
            empty="Nothing so far."
            limit={10}
          />
        )}
      </Loaded>
    </>
  );
}

export function Policies({ service, callers }: { service: string; callers: EdgeStats[] }) {
  const policies = useResources<AccessPolicySpec>("accesspolicies");
  const targets = [service, service.replace(/^[^.]*/, "*"), "*.*"];
  const own = policies.data?.filter(({ spec }) => targets.includes(spec.service ?? "")) ?? [];
  const denied = failureRows(callers).filter(({ reason }) => reason === "denied");
  return (
    <Panel title="Access policies" note="of this cluster">
      <Loaded from={policies}>
        {() =>
          own.length === 0 ? (
            <Empty>No policy of this cluster applies. Linked clusters apply their own.</Empty>
          ) : (
            own.map((policy) => <Policy key={policy.metadata.name} {...policy} />)
          )
        }
      </Loaded>
      {own.length + denied.length > 0 && (
        <>
          <h3 class="subhead">Denied</h3>
          <FailureTable label="Denied" rows={denied} empty="Nothing in this window." />
        </>
      )}
      {own.some(({ spec }) => spec.mode === "dry-run") && <DryRunReport service={service} />}
    </Panel>
  );
}
