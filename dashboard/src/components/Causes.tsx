// The diagnosed causes: what, since when, where, why and what to do.

import { useMemo, useRef, useState } from "preact/hooks";
import { FAST, useApi } from "../api/polling";
import type { CauseSymptom, DiagnosedCause, Diagnosis } from "../api/traffic";
import { clock, count, dateTime, duration } from "../format";
import { causeLevel, causeService, concerns } from "../health";
import { serviceHref } from "../router";
import { Facts, Message, Status } from "./layout";

const FIRST_CAUSES = 10;
/** How many causes start expanded. */
const EXPANDED_CAUSES = 2;
const LISTED_SYMPTOMS = 5;
const PAGES: Record<string, string | undefined> = {
  gateway: "#/gateways",
  sidecar: "#/gateways",
  link: "#/links",
  registry: "#/registry",
  certificate: "#/certificates",
};

export function useDiagnosis() {
  return useApi<Diagnosis>("/v1/diagnose", FAST);
}

/** The causes, as the same value until one that marks a service changes. */
export function useCauses(): DiagnosedCause[] {
  const causes = useDiagnosis().data?.causes ?? [];
  const key = JSON.stringify(
    causes.map(({ reason, severity, location, symptoms }) => [
      reason,
      severity,
      location,
      symptoms?.map((symptom) => symptom.location),
    ]),
  );
  // eslint-disable-next-line react-hooks/exhaustive-deps -- `key` stands for `causes`
  return useMemo(() => causes, [key]);
}

export function problemCount({ causes, omitted = 0 }: Diagnosis): number {
  return causes.length + omitted;
}

function Cause({ cause, now, rank }: { cause: DiagnosedCause; now: number; rank: number }) {
  // It does not close by itself, because someone may be reading it.
  const expanded = useRef(false);
  expanded.current ||= rank < EXPANDED_CAUSES;
  const { location, since, affected, party, symptoms = [] } = cause;
  const moreSymptoms = symptoms.length + (cause.omitted_symptoms ?? 0) - LISTED_SYMPTOMS;
  const service = causeService(cause);
  const href = service ? serviceHref(service) : (PAGES[location.kind] ?? "#/map");
  const level = causeLevel(cause);
  const { name, host } = location;
  const label = host && /^[0-9a-f]{16}$/.test(name) ? host : name;
  const where = (
    <>
      {location.kind}{" "}
      <a href={href} title={name}>
        {label}
      </a>
      {location.kind !== "cluster" && ` in ${location.cluster}`}
      {host && host !== label && ` (on ${host})`}
    </>
  );
  return (
    <article class={`cause ${level}`}>
      <details open={expanded.current}>
        <summary class="cause-head">
          <Status level={level} text={level} />
          <h2>
            <Message text={cause.summary} />
          </h2>
          {since !== null && (
            <span class="muted">
              since {now - since < 86400 ? clock(since) : dateTime(since)} ({duration(now - since)})
            </span>
          )}
        </summary>
        <Facts
          facts={{
            Where: where,
            ...(party && { Responsible: party }),
            Why: <Message text={cause.detail} />,
            ...(symptoms.length > 0 && {
              Effects: (
                <ul class="symptoms">
                  {symptoms.slice(0, LISTED_SYMPTOMS).map(({ summary }, index) => (
                    <li key={index}>
                      <Message text={summary} />
                    </li>
                  ))}
                  {moreSymptoms > 0 && <li>and {count(moreSymptoms)} more</li>}
                </ul>
              ),
            }),
            ...(affected.length > 0 && {
              Affected: (
                <ul class="chips">
                  {affected.map((caller) => (
                    <li key={caller}>{caller}</li>
                  ))}
                  {!!cause.omitted_affected && <li>and {count(cause.omitted_affected)} more</li>}
                </ul>
              ),
            }),
            "What to do": <Message text={cause.remedy} />,
          }}
        />
      </details>
    </article>
  );
}

/** The causes that `filter` selects, directly or by a symptom, most important first. */
export function Causes({ filter }: { filter?: (part: CauseSymptom) => boolean }) {
  const { data } = useDiagnosis();
  const [limit, setLimit] = useState(FIRST_CAUSES);
  const causes = data?.causes.filter((cause) => !filter || concerns(cause, filter)) ?? [];
  if (!data || causes.length === 0) return null;
  return (
    <section class="causes" aria-label="Problems">
      {causes.slice(0, limit).map((cause, rank) => (
        <Cause
          rank={rank}
          key={JSON.stringify([cause.reason, cause.location])}
          cause={cause}
          now={data.at}
        />
      ))}
      {causes.length > limit && (
        <button onClick={() => setLimit(Infinity)}>
          Show {data.omitted ? "the first" : "all"} {causes.length} problems
        </button>
      )}
    </section>
  );
}
