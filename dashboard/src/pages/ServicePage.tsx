// Everything about one service, in all clusters.

import type { ServiceDetail } from "../api/mesh";
import { useApi } from "../api/polling";
import type { ServiceActivity } from "../api/traffic";
import { Causes } from "../components/Causes";
import { useWindow, WindowSelect } from "../components/controls";
import { Gaps, Loaded, Page } from "../components/layout";
import { Spills } from "../components/Spills";
import { causeService } from "../health";
import { Policies, Routes } from "./service/configuration";
import { History } from "./service/History";
import { LiveRequests } from "./service/LiveRequests";
import { Callees, Callers, Clusters, Endpoints, Failures, RequestGroups } from "./service/tables";

export function ServicePage({ service }: { service: string }) {
  const activity = useApi<ServiceActivity>(`/v1/stats/${service}?window=${useWindow()}`);
  const detail = useApi<ServiceDetail>(`/v1/services/${service}`);
  const ports = new Set(detail.data?.offers.flatMap((offer) => offer.ports));
  const note =
    detail.error?.status === 404
      ? detail.error.message
      : ports.size > 0 && `Ports ${[...ports].join(", ")}`;
  return (
    <Page title={service} note={note} controls={<WindowSelect />}>
      <Causes filter={(cause) => causeService(cause) === service} />
      <Loaded from={activity}>
        {(data) => (
          <>
            <Gaps of={[data]} />
            <History activity={data} />
            <Clusters activity={data} detail={detail.data} />
            <Failures callers={data.callers} />
            <RequestGroups by="Route" note="of callers in this cluster" groups={data.routes} />
            <RequestGroups by="Path" note="from, to and within this cluster" groups={data.paths} />
            <Callers edges={data.callers} />
            {data.spills && data.spills.length > 0 && <Spills spills={data.spills} />}
            <Callees edges={data.callees} />
            <Endpoints activity={data} detail={detail.data} />
            <div class="columns">
              <Routes service={service} />
              <Policies service={service} callers={data.callers} />
            </div>
            <LiveRequests service={service} />
          </>
        )}
      </Loaded>
    </Page>
  );
}
