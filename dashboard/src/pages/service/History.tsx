// Charts of a service's rate, success and latency.

import type { ServiceActivity } from "../../api/traffic";
import { Chart } from "../../components/Chart";
import { Select } from "../../components/controls";
import { Empty, Panel } from "../../components/layout";
import { millis, percent, rate } from "../../format";
import { useParameter } from "../../router";

/** With fewer minutes of traffic than this, the charts start with the last minute. */
const MIN_MINUTES = 5;

export function History({ activity }: { activity: ServiceActivity }) {
  const [chosen, choose] = useParameter("history");
  const minutes = activity.history.filter((point) => point.per_second > 0).length;
  const isNew = minutes < MIN_MINUTES && activity.recent.some((point) => point.per_second > 0);
  const span = ["hour", "minute"].includes(chosen) ? chosen : isNew ? "minute" : "hour";
  const points = span === "hour" ? activity.history : activity.recent;
  const lowest = Math.min(...points.map((point) => point.success_ratio ?? 1));
  const floor = [0.99, 0.9, 0.8, 0.5].find((floor) => floor <= lowest) ?? 0;
  return (
    <Panel
      title="History"
      controls={
        <Select
          label="Time span of the charts"
          value={span}
          onChange={choose}
          options={[
            ["hour", "Last hour"],
            ["minute", "Last minute"],
          ]}
        />
      }
    >
      {points.length === 0 ? (
        <Empty>No traffic was recorded.</Empty>
      ) : (
        <div class="charts">
          <Chart
            title="Rate"
            points={points}
            format={rate}
            series={[{ name: "", value: (p) => p.per_second }]}
          />
          <Chart
            title="Success"
            points={points}
            format={percent}
            range={[floor, 1]}
            series={[{ name: "", value: (p) => p.success_ratio }]}
          />
          <Chart
            title="Latency"
            points={points}
            format={millis}
            series={[
              { name: "p50", value: (p) => p.p50_ms },
              { name: "p99", value: (p) => p.p99_ms },
            ]}
          />
        </div>
      )}
    </Panel>
  );
}
