# Tests for `promtool test rules`. In each, exactly one alert fires, and only for "bad".
rule_files:
  - ../../deploy/prometheus/rules.yaml
  - ../../deploy/prometheus/alerts.yaml
group_eval_order: [causeway-recording, causeway-services]
tests:
  - interval: 1m
    input_series:
      - series: >-
          causeway_traffic_requests_total{
          direction="outbound",destination_service="bad",failure=""}
        values: 0+540x30
      - series: >-
          causeway_traffic_requests_total{
          direction="outbound",destination_service="bad",failure="no-response"}
        values: 0+60x30
      - series: >-
          causeway_traffic_requests_total{
          direction="outbound",destination_service="good",failure=""}
        values: 0+594x30
      - series: >-
          causeway_traffic_requests_total{
          direction="outbound",destination_service="good",failure="denied"}
        values: 0+6x30
      - series: >-
          causeway_traffic_requests_total{
          direction="outbound",destination_service="impatient",failure="cancelled"}
        values: 0+600x30
      - series: >-
          causeway_traffic_requests_total{
          direction="outbound",destination_service="idle",failure="denied"}
        values: 0+1x30
    promql_expr_test:
      - expr: count by (alertname, destination_service) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayServiceFailing",destination_service="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: >-
          causeway_traffic_connections_total{
          direction="outbound",destination_service="bad",failure=""}
        values: 0+540x30
      - series: >-
          causeway_traffic_connections_total{
          direction="outbound",destination_service="bad",failure="denied"}
        values: 0+20x30
      - series: >-
          causeway_traffic_broken_connections_total{
          direction="outbound",destination_service="bad",failure="denied"}
        values: 0+20x30
      - series: >-
          causeway_traffic_connections_total{
          direction="outbound",destination_service="good",failure=""}
        values: 0+594x30
      - series: >-
          causeway_traffic_connections_total{
          direction="outbound",destination_service="good",failure="denied"}
        values: 0+6x30
      - series: >-
          causeway_traffic_connections_total{
          direction="outbound",destination_service="impatient",failure="cancelled"}
        values: 0+600x30
      - series: >-
          causeway_traffic_connections_total{
          direction="outbound",destination_service="idle",failure="denied"}
        values: 0+1x30
    promql_expr_test:
      - expr: count by (alertname, destination_service) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayConnectionsFailing",destination_service="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_traffic_requests_total{direction="outbound",destination_service="bad"}
        values: 0+100x30
      - series: causeway_traffic_requests_total{direction="outbound",destination_service="good"}
        values: 0+100x30
      - series: >-
          causeway_traffic_response_seconds_bucket{
          direction="outbound",destination_service="bad",le="1.0"}
        values: 0+95x30
      - series: >-
          causeway_traffic_response_seconds_bucket{
          direction="outbound",destination_service="bad",le="5.0"}
        values: 0+100x30
      - series: >-
          causeway_traffic_response_seconds_bucket{
          direction="outbound",destination_service="bad",le="+Inf"}
        values: 0+100x30
      - series: >-
          causeway_traffic_response_seconds_bucket{
          direction="outbound",destination_service="good",le="1.0"}
        values: 0+100x30
      - series: >-
          causeway_traffic_response_seconds_bucket{
          direction="outbound",destination_service="good",le="+Inf"}
        values: 0+100x30
    promql_expr_test:
      - expr: count by (alertname, destination_service) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayServiceSlow",destination_service="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_link_up{cluster="bad"}
        values: 0x30
      - series: causeway_link_up{cluster="good"}
        values: 1x30
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayLinkDown",cluster="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_link_pair_loss_ratio{gateway="bad"}
        values: 0.1x30
      - series: causeway_link_pair_loss_ratio{gateway="good"}
        values: 0.01x30
    promql_expr_test:
      - expr: count by (alertname, gateway) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayLinkLoss",gateway="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_gateway_path_up{gateway="bad",transport="udp"}
        values: 0x30
      - series: causeway_gateway_path_up{gateway="good",transport="udp"}
        values: 0x30
      - series: causeway_gateway_path_up{gateway="good",transport="tcp"}
        values: 1x30
    promql_expr_test:
      - expr: count by (alertname, gateway) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayGatewayUnreachable",gateway="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_tcp_fallback_connections{instance="bad"}
        values: 1x30
      - series: causeway_tcp_fallback_connections{instance="good"}
        values: 0x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayTcpFallback",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_registry_has_quorum{instance="bad"}
        values: 0x30
      - series: causeway_registry_has_quorum{instance="good"}
        values: 1x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayQuorumLost",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_registry_has_leader{instance="bad"}
        values: 0x30
      - series: causeway_registry_has_leader{instance="good"}
        values: 1x30
      - series: causeway_registry_has_quorum{instance="bad"}
        values: 1x30
      - series: causeway_registry_has_quorum{instance="good"}
        values: 1x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayNoLeader",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_registry_lag_seconds{instance="bad"}
        values: 0+60x30
      - series: causeway_registry_lag_seconds{instance="good"}
        values: 1x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayRegistryLag",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_disk_free_bytes{instance="bad"}
        values: 4x30
      - series: causeway_disk_free_bytes{instance="good"}
        values: 6x30
      - series: causeway_disk_size_bytes{instance="bad"}
        values: 100x30
      - series: causeway_disk_size_bytes{instance="good"}
        values: 100x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayDiskAlmostFull",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_disk_writable{instance="bad"}
        values: 0x30
      - series: causeway_disk_writable{instance="good"}
        values: 1x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayDiskNotWritable",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_certificate_renewal_timestamp_seconds{instance="bad"}
        values: 60x30
      - series: causeway_certificate_renewal_timestamp_seconds{instance="good"}
        values: 9000x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayGatewayRenewalOverdue",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_control_renewals_failed_total{instance="bad"}
        values: 0+1x30
      - series: causeway_control_renewals_failed_total{instance="good"}
        values: 0+1x30
      - series: causeway_control_renewals_total{instance="bad"}
        values: 0x30
      - series: causeway_control_renewals_total{instance="good"}
        values: 0+1x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewaySidecarRenewalFailing",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_certificate_expiry_timestamp_seconds{cluster="bad",certificate="root"}
        values: 2000000x30
      - series: causeway_certificate_expiry_timestamp_seconds{cluster="good",certificate="root"}
        values: 3000000x30
      - series: causeway_certificate_expiry_timestamp_seconds{cluster="good",certificate="gateway"}
        values: 9000x30
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayAuthorityExpiring",cluster="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: >-
          causeway_certificate_expiry_timestamp_seconds{instance="bad",cluster="bad",
          certificate="intermediate"}
        values: 86400x30
      - series: >-
          causeway_certificate_expiry_timestamp_seconds{instance="good",cluster="good",
          certificate="intermediate"}
        values: 86400x30
      - series: causeway_ca_overdue_timestamp_seconds{instance="bad"}
        values: 60x30
      - series: causeway_ca_overdue_timestamp_seconds{instance="good"}
        values: 60000x30
      - series: causeway_ca_files_rejected{instance="bad",cluster="bad"}
        values: 1x30
      - series: causeway_ca_files_rejected{instance="good",cluster="good"}
        values: 0x30
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayAuthorityExpiring",cluster="bad"}'
            value: 1
          - labels: '{alertname="CausewayAuthorityFilesRejected",cluster="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: up{instance="bad"}
        values: 1 0x29
      - series: causeway_build_info{instance="bad"}
        values: 1 stale
      - series: up{instance="other"}
        values: 0x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayProcessDown",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_control_alone{instance="bad"}
        values: 1x30
      - series: causeway_control_alone{instance="good"}
        values: 0x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewaySidecarDisconnected",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_sidecar_problems{instance="bad"}
        values: 1x30
      - series: causeway_sidecar_problems{instance="good"}
        values: 0x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewaySidecarProblem",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_rejected_objects{object_namespace="bad"}
        values: 2x30
      - series: causeway_rejected_objects{object_namespace="corrected"}
        values: 1x3 stale
    promql_expr_test:
      - expr: count by (alertname, object_namespace) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayObjectsRejected",object_namespace="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: process_cpu_wait_seconds_total{instance="bad"}
        values: 0+40x30
      - series: process_cpu_wait_seconds_total{instance="good"}
        values: 0+6x30
      - series: causeway_build_info{instance="bad"}
        values: 1x30
      - series: causeway_build_info{instance="good"}
        values: 1x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayCpuStarved",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: process_open_fds{instance="bad"}
        values: 90x30
      - series: process_open_fds{instance="good"}
        values: 70x30
      - series: process_max_fds{instance="bad"}
        values: 100x30
      - series: process_max_fds{instance="good"}
        values: 100x30
      - series: causeway_build_info{instance="bad"}
        values: 1x30
      - series: causeway_build_info{instance="good"}
        values: 1x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayDescriptorsAlmostUsedUp",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_otlp_failed_pushes_total{instance="bad"}
        values: 0+2x30
      - series: causeway_otlp_failed_pushes_total{instance="good"}
        values: 5x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayExportFailing",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_access_log_dropped_lines_total{instance="bad"}
        values: 0+2x30
      - series: causeway_access_log_dropped_lines_total{instance="good"}
        values: 5x30
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayAccessLogDropped",instance="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_evacuation_services{zone="bad",state="held",instance="1"}
        values: 1x30
      - series: causeway_evacuation_services{zone="bad",state="held",instance="2"}
        values: 1x30
      - series: causeway_evacuation_services{zone="good",state="held"}
        values: 0x30
    promql_expr_test:
      - expr: count by (alertname, zone) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayEvacuationImpeded",zone="bad"}'
            value: 1
  - interval: 1m
    input_series:
      - series: causeway_evacuation_rollback_timestamp_seconds{zone="bad"}
        values: _x20 1200x10
      - series: causeway_evacuation_rollback_timestamp_seconds{zone="good"}
        values: _ 60x29
    promql_expr_test:
      - expr: count by (alertname, zone) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CausewayEvacuationImpeded",zone="bad"}'
            value: 1
