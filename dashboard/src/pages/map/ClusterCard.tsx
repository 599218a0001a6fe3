// The services of one cluster, by namespace. A collapsed namespace still lists its problems.

import { useState } from "preact/hooks";
import { Mark, Panel } from "../../components/layout";
import { Success } from "../../components/traffic";
import { count, millis, rate } from "../../format";
import { isProblem, totals } from "../../health";
import { serviceHref } from "../../router";
import type { MapCluster, MapGroup, MapService } from "./model";

const PROBLEMS_WHEN_COLLAPSED = 3;
const FIRST_NAMESPACES = 12;
const FIRST_SERVICES = 50;

function Numbers({ services }: { services: MapService[] }) {
  const sum = totals(services);
  return (
    <>
      <td class="number">{rate(sum.perSecond)}</td>
      <td class="number">
        <Success of={sum} />
      </td>
      <td class="number">{millis(sum.p99)}</td>
    </>
  );
}

function More({ left, noun, onClick }: { left: number; noun: string; onClick: () => void }) {
  return left > 0 ? (
    <tr>
      <td colSpan={4}>
        <button class="more" onClick={onClick}>
          Show more {noun} ({count(left)} left)
        </button>
      </td>
    </tr>
  ) : null;
}

function Namespace({ group, expanded }: { group: MapGroup; expanded: boolean }) {
  const [chosen, choose] = useState<boolean>();
  const [limit, setLimit] = useState(FIRST_SERVICES);
  const isOpen = chosen ?? expanded;
  const listed = isOpen
    ? group.services
    : group.services.filter((row) => isProblem(row.health.level));
  const shown = listed.slice(0, isOpen ? limit : PROBLEMS_WHEN_COLLAPSED);
  return (
    <tbody>
      <tr class="namespace">
        <th scope="row">
          <button aria-expanded={isOpen} onClick={() => choose(!isOpen)}>
            {group.name} <span class="muted">{group.services.length}</span>
          </button>
        </th>
        <Numbers services={group.services} />
      </tr>
      {shown.map((row) => (
        <tr key={row.service} class={`service ${row.health.level}`}>
          <th scope="row">
            <Mark level={row.health.level} label={row.health.text} />
            <a href={serviceHref(row.service)} aria-label={row.service} title={row.service}>
              {row.service.split(".")[0]}
            </a>
          </th>
          <Numbers services={[row]} />
        </tr>
      ))}
      <More
        left={listed.length - shown.length}
        noun={isOpen ? "services" : "problems"}
        onClick={() => (isOpen ? setLimit(limit + FIRST_SERVICES) : choose(true))}
      />
    </tbody>
  );
}

export function ClusterCard({ cluster, expanded }: { cluster: MapCluster; expanded: boolean }) {
  const [limit, setLimit] = useState(FIRST_NAMESPACES);
  const { name, stats, namespaces } = cluster;
  const shown = expanded ? namespaces : namespaces.slice(0, limit);
  return (
    <Panel
      title={name}
      note={stats && `${stats.region}${stats.local ? ", this cluster" : ", exported services"}`}
    >
      {stats?.incomplete && (
        <p class="empty value warning">
          Only calls from this cluster are counted: {stats.incomplete}
        </p>
      )}
      <table aria-label={`Services in ${name}`}>
        <thead>
          <tr>
            <th scope="col">Service</th>
            {["Rate", "Success", "p99"].map((title) => (
              <th key={title} scope="col" class="number">
                {title}
              </th>
            ))}
          </tr>
        </thead>
        {shown.map((group) => (
          <Namespace key={group.name} group={group} expanded={expanded} />
        ))}
        {shown.length < namespaces.length && (
          <tfoot>
            <More
              left={namespaces.length - shown.length}
              noun="namespaces"
              onClick={() => setLimit(limit + 50)}
            />
          </tfoot>
        )}
      </table>
    </Panel>
  );
}
