# Alerts. They need rules.yaml, and each needs a test in tests/monitoring/alerts.yaml.
# See docs/alerts.md.
groups:
  - name: causeway-services
    rules:
      - alert: CausewayServiceFailing
        expr: >-
          service:causeway_request_failures:ratio_rate5m > 0.05
          and service:causeway_requests:rate5m > 0.1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the requests to {{ $labels.destination_service }}
            fail
          description: >-
            Run `causeway diagnose` for the cause and the callers, and `causeway tap` to see the
            requests.
      - alert: CausewayConnectionsFailing
        expr: >-
          service:causeway_connection_failures:ratio_rate5m > 0.05
          and service:causeway_connections:rate5m > 0.1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the connections to
            {{ $labels.destination_service }} fail
          description: >-
            Run `causeway diagnose`. The label failure of causeway_traffic_connections_total or
            causeway_traffic_broken_connections_total has the reason.
      - alert: CausewayServiceSlow
        expr: >-
          service:causeway_response_seconds:p99_5m > 1
          and service:causeway_requests:rate5m > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            One request in 100 to {{ $labels.destination_service }} takes over
            {{ $value | humanizeDuration }}
          description: Run `causeway diagnose` to tell a slow endpoint from a slow link.

  - name: causeway-links
    rules:
      - alert: CausewayLinkDown
        expr: causeway_link_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: >-
            Gateway {{ $labels.instance }} has no working connection to cluster
            {{ $labels.cluster }}
          description: >-
            Run `causeway check`. Make sure that the gateways of that cluster run and that their
            overlay port is open in both directions.
      - alert: CausewayEvacuationImpeded
        expr: >-
          max by (cluster, zone, origin) (causeway_evacuation_services) > 0
          or max by (cluster, zone, origin) (causeway_evacuation_rollback_timestamp_seconds)
          > time() - 900
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: >-
            Calls that leave {{ $labels.cluster }} {{ $labels.zone }} fail or overload their
            destination
          description: >-
            Do not stop workloads there. Run `causeway evacuations` in {{ $labels.origin }} to see
            which services are held or rolled back, and why.
      - alert: CausewayLinkLoss
        expr: causeway_link_pair_loss_ratio > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the packets between {{ $labels.instance }} and
            gateway {{ $labels.gateway }} of {{ $labels.cluster }} are lost
          description: >-
            Check the network between the two gateways for congestion and rate limits. The label
            direction tells which way.
      - alert: CausewayGatewayUnreachable
        expr: max by (cluster, gateway) (causeway_gateway_path_up) == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: >-
            Gateway {{ $labels.gateway }} of cluster {{ $labels.cluster }} answers no other gateway
          description: >-
            Start the gateway and check its firewall. If it is gone for good, remove it from its
            cluster.
      - alert: CausewayTcpFallback
        expr: causeway_tcp_fallback_connections > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} uses TCP because UDP is blocked
          description: >-
            Open the gateways' overlay port for UDP. Traffic continues, but suffers more from packet
            loss.

  - name: causeway-gateways
    rules:
      - alert: CausewayQuorumLost
        expr: causeway_registry_has_quorum == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Gateway {{ $labels.instance }} reaches no majority of the registry's voters
          description: >-
            Start the missing gateways, which its log names. Traffic continues, but the registry
            refuses changes.
      - alert: CausewayNoLeader
        expr: causeway_registry_has_leader == 0 and causeway_registry_has_quorum == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Gateway {{ $labels.instance }} knows no leader of the registry
          description: >-
            Run `causeway check`. Look for slow disks and for packet loss between the cluster's
            gateways.
      - alert: CausewayRegistryLag
        expr: causeway_registry_lag_seconds > 30
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: >-
            The registry of gateway {{ $labels.instance }} is {{ $value | humanizeDuration }} behind
          description: >-
            Check its disk and its connection to the leader. Until then, it serves old policies and
            routes.
      - alert: CausewayDiskAlmostFull
        expr: causeway_disk_free_bytes < 0.05 * causeway_disk_size_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            Gateway {{ $labels.instance }} has only {{ $value | humanize1024 }}B of free disk space
          description: >-
            Free up space or enlarge the file system. A gateway exits when its registry cannot
            write.
      - alert: CausewayDiskNotWritable
        expr: causeway_disk_writable == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Gateway {{ $labels.instance }} cannot write to its data directory
          description: Its log has the error. Free up space, or repair the mount or its permissions.

  - name: causeway-certificates
    rules:
      - alert: CausewayGatewayRenewalOverdue
        expr: time() - causeway_certificate_renewal_timestamp_seconds > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: >-
            The renewal of the certificate of gateway {{ $labels.instance }} is
            {{ $value | humanizeDuration }} overdue
          description: Run `causeway check`. Renewal needs the seal key, or a gateway that has it.
      - alert: CausewaySidecarRenewalFailing
        expr: >-
          increase(causeway_control_renewals_failed_total[15m]) > 0
          unless increase(causeway_control_renewals_total[15m]) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: Sidecar {{ $labels.instance }} cannot renew its certificate
          description: >-
            Its log has the reason. Check its clock, that it is not revoked, and that it reaches a
            gateway that signs certificates.
      - alert: CausewayAuthorityExpiring
        expr: >-
          min by (cluster, certificate)
          (causeway_certificate_expiry_timestamp_seconds{certificate="root"}
          or (causeway_certificate_expiry_timestamp_seconds{certificate="intermediate"}
          unless on (job, instance) causeway_ca_overdue_timestamp_seconds > time()))
          - time() < 30 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            The {{ $labels.certificate }} certificate of cluster {{ $labels.cluster }} expires in
            {{ $value | humanizeDuration }}
          description: >-
            Have its issuer renew it, or run `causeway ca rotate` in that cluster.
      - alert: CausewayAuthorityFilesRejected
        expr: causeway_ca_files_rejected > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Gateway {{ $labels.instance }} cannot use its CA files
          description: Run `causeway diagnose` for the cause. The current CA signs until it expires.

  - name: causeway-processes
    rules:
      - alert: CausewayProcessDown
        expr: up == 0 and on (job, instance) last_over_time(causeway_build_info[1d])
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Prometheus cannot scrape {{ $labels.instance }}
          description: Start the process, or check that its telemetry address is reachable.
      - alert: CausewaySidecarDisconnected
        expr: causeway_control_alone == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Sidecar {{ $labels.instance }} has no connection to a gateway
          description: >-
            Check that the gateways run and that the sidecar reaches their overlay port. It gets no
            updates and cannot renew its certificate.
      - alert: CausewaySidecarProblem
        expr: causeway_sidecar_problems > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Sidecar {{ $labels.instance }} reports {{ $labels.reason }}
          description: Run `causeway diagnose` for the details and the remedy.
      - alert: CausewayObjectsRejected
        expr: max by (job, object_namespace) (causeway_rejected_objects) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} objects in namespace {{ $labels.object_namespace }} are rejected"
          description: Run `causeway diagnose` for the errors. A rejected policy closes its target.
      - alert: CausewayCpuStarved
        expr: >-
          rate(process_cpu_wait_seconds_total[5m]) > 0.5 and on (job, instance) causeway_build_info
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            The threads of {{ $labels.instance }} wait {{ $value | humanizeDuration }} per second
            for a CPU
          description: Give the process more CPU, or move other work off its host.
      - alert: CausewayDescriptorsAlmostUsedUp
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) causeway_build_info
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors
          description: Raise the hard limit, for example with LimitNOFILE in its systemd unit.
      - alert: CausewayExportFailing
        expr: >-
          rate(causeway_otlp_failed_pushes_total[5m]) > 0
          or rate(causeway_otlp_failed_spans_total[5m]) > 0
          or rate(causeway_otlp_dropped_spans_total[5m]) > 0
          or rate(causeway_otlp_rejected_spans_total[5m]) > 0
          or rate(causeway_otlp_rejected_points_total[5m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} loses spans or metrics on the way to the OTLP collector
          description: >-
            Its log has the cause. Check otlp-endpoint and the collector, or lower trace-sampling.
      - alert: CausewayAccessLogDropped
        expr: rate(causeway_access_log_dropped_lines_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Sidecar {{ $labels.instance }} drops access log lines
          description: >-
            Its standard error is read too slowly. Repair the log collector, or sample the access
            log.
