// Who calls whom. In a large mesh, it shows the failing and the busiest calls that match.

import { useMemo, useState } from "preact/hooks";
import type { Polled } from "../../api/polling";
import type { EdgesResponse, EdgeStats } from "../../api/traffic";
import { Empty, Loaded, Mark, Panel } from "../../components/layout";
import { Success } from "../../components/traffic";
import { count, millis, percent, rate } from "../../format";
import {
  callerService,
  isProblem,
  type Level,
  magnitude,
  RANK,
  type Totals,
  totals,
  trafficHealth,
  worst,
} from "../../health";
import { serviceHref } from "../../router";
import { type Arrow, layOut, NODE_HEIGHT, NODE_WIDTH } from "./layers";
import { groupBy, type MapFilter, type MapService, selects } from "./model";

const MAX_CALLS = 30;
const MAX_NODES = 16;

interface Call extends Arrow {
  /** One of the edges between the two nodes. */
  edge: EdgeStats;
  sum: Totals;
  caller: string;
  level: Level;
  /** The worse of its own level and that of the called service. */
  concern: Level;
  priority: number;
}

const nodeId = (name: string, cluster: string | null) => `${name} in ${cluster ?? "no cluster"}`;

/** One call for each pair of different nodes, most important first. */
function rankedCalls(edges: EdgeStats[], services: Map<string, MapService>): Call[] {
  const arrows = edges.map((edge) => {
    const caller = callerService(edge) ?? edge.caller_name;
    const [from, to] = [nodeId(caller, edge.caller_cluster), nodeId(edge.service, edge.cluster)];
    return { from, to, caller, edge, traffic: edge.traffic };
  });
  const pairs = groupBy(arrows, ({ from, to }) => `${from} ${to}`);
  const calls = [...pairs.values()].map((pair) => {
    const [{ from, to, caller, edge }, sum] = [pair[0], totals(pair)];
    const { level } = trafficHealth(sum);
    const concern = worst([level, services.get(to)?.health.level ?? "idle"]);
    const priority = RANK[concern] * 100 - magnitude(sum.perSecond);
    return { from, to, caller, edge, sum, level, concern, priority };
  });
  return calls.filter(({ from, to }) => from !== to).sort((a, b) => a.priority - b.priority);
}

function isSelected({ caller, edge, concern }: Call, filter: MapFilter): boolean {
  return (
    selects(filter, edge.service, edge.cluster, concern) ||
    selects(filter, caller, edge.caller_cluster, concern)
  );
}

function mostImportant(calls: Call[]): Call[] {
  const nodes = new Set<string>();
  const chosen: Call[] = [];
  for (const call of calls) {
    const added = Number(!nodes.has(call.from)) + Number(!nodes.has(call.to));
    if (nodes.size + added > MAX_NODES) continue;
    nodes.add(call.from).add(call.to);
    if (chosen.push(call) === MAX_CALLS) break;
  }
  return chosen;
}

function describe({ from, to, sum }: Call): string {
  const quality = `${percent(sum.success)} success, p99 ${millis(sum.p99)}`;
  const waiting =
    sum.waiting > 0 ? `, ${count(sum.waiting)} waiting, oldest ${millis(sum.oldestMs)}` : "";
  return `${from} calls ${to}: ${rate(sum.perSecond)}, ${quality}${waiting}`;
}

function NodeText({ id, service }: { id: string; service?: MapService }) {
  const [name, cluster] = id.split(" in ");
  const sum = service && totals([service]);
  return (
    <>
      <span class="node-name">
        {service && <Mark level={service.health.level} label={service.health.text} />}
        <strong title={name}>{name}</strong> <span class="muted">{cluster}</span>
      </span>
      <span class="node-numbers">
        {sum?.overdue ? (
          <>
            <span class="value critical">{count(sum.waiting)} waiting</span>{" "}
            <span>{millis(sum.oldestMs)}</span>
          </>
        ) : sum ? (
          <>
            <span>{rate(sum.perSecond)}</span> <Success of={sum} /> <span>{millis(sum.p99)}</span>
          </>
        ) : (
          "client"
        )}
      </span>
    </>
  );
}

function Drawing({ calls, services }: { calls: Call[]; services: Map<string, MapService> }) {
  const [focused, focus] = useState<string>();
  const { width, height, nodes, paths } = useMemo(() => layOut(calls), [calls]);
  const isDimmed = (call: Call) =>
    focused !== undefined && nodes.has(focused) && call.from !== focused && call.to !== focused;
  return (
    <div class="scroll" role="group" aria-label="Call graph" tabIndex={0}>
      <div class="graph" style={{ width: `${width}px`, height: `${height}px` }}>
        <svg width={width} height={height} aria-hidden="true">
          {Object.keys(RANK).map((level) => (
            <marker
              key={level}
              id={`arrow-${level}`}
              class={level}
              viewBox="0 0 8 8"
              refX={8}
              refY={4}
              markerWidth={8}
              markerHeight={8}
              markerUnits="userSpaceOnUse"
              orient="auto"
            >
              <path d="M0 0L8 4L0 8z" />
            </marker>
          ))}
          {calls.map((call, index) => (
            <path
              key={index}
              d={paths[index]}
              class={`call ${call.level} ${isDimmed(call) ? "dimmed" : ""}`}
              marker-end={`url(#arrow-${call.level})`}
              stroke-width={Math.min(3, 1 + Math.log10(1 + call.sum.perSecond) / 2)}
            >
              <title>{describe(call)}</title>
            </path>
          ))}
        </svg>
        {[...nodes].map(([id, { x, y }]) => {
          const service = services.get(id);
          const box = {
            style: {
              left: `${x}px`,
              top: `${y}px`,
              width: `${NODE_WIDTH}px`,
              height: `${NODE_HEIGHT}px`,
            },
            onPointerEnter: () => focus(id),
            onPointerLeave: () => focus(undefined),
          };
          return service ? (
            <a
              key={id}
              {...box}
              class={`node ${service.health.level}`}
              href={serviceHref(service.service)}
              onFocus={() => focus(id)}
              onBlur={() => focus(undefined)}
            >
              <NodeText id={id} service={service} />
            </a>
          ) : (
            <div key={id} {...box} class="node client">
              <NodeText id={id} />
            </div>
          );
        })}
        <ul class="hidden">
          {calls.map((call, index) => (
            <li key={index}>{describe(call)}</li>
          ))}
        </ul>
      </div>
    </div>
  );
}

export function CallGraph(props: {
  edges: Polled<EdgesResponse>;
  services: MapService[];
  filter: MapFilter;
}) {
  const services = useMemo(
    () => new Map(props.services.map((row) => [nodeId(row.service, row.cluster), row])),
    [props.services],
  );
  const { edges, omitted = 0 } = props.edges.data ?? {};
  const ranked = useMemo(() => rankedCalls(edges ?? [], services), [edges, services]);
  const matching = ranked.filter((call) => isSelected(call, props.filter));
  const calls = mostImportant(matching);
  const first = calls.some(({ level }) => isProblem(level)) ? "failing and busiest" : "busiest";
  const note =
    omitted > 0
      ? `${count(omitted)} less busy calls are not loaded; select a namespace or one service`
      : calls.length < matching.length
        ? `the ${calls.length} ${first} of ${count(matching.length)}; search to see others`
        : "from, to and within this cluster";
  return (
    <Panel title="Calls" note={note}>
      <Loaded from={props.edges}>
        {() =>
          calls.length > 0 ? (
            <Drawing calls={calls} services={services} />
          ) : (
            <Empty>No calls in this window.</Empty>
          )
        }
      </Loaded>
    </Panel>
  );
}
