# Recording rules. alerts.yaml needs them. See docs/alerts.md.
#
# Both sides count every request. The callers' side (outbound) is used here, because it also has
# the requests that reached no endpoint. A caller that cancels early is no fault of the service.
groups:
  - name: causeway-recording
    rules:
      - record: service:causeway_requests:rate5m
        expr: >-
          sum by (destination_service)
          (rate(causeway_traffic_requests_total{direction="outbound"}[5m]))
      - record: service:causeway_request_failures:ratio_rate5m
        expr: >-
          (
            sum by (destination_service)
            (rate(causeway_traffic_requests_total{
              direction="outbound",failure!="",failure!="cancelled"}[5m]))
            or 0 * service:causeway_requests:rate5m
          ) / (service:causeway_requests:rate5m > 0)
      - record: service:causeway_connections:rate5m
        expr: >-
          sum by (destination_service)
          (rate(causeway_traffic_connections_total{direction="outbound"}[5m]))
      # The added label keeps `or` from dropping a reason that both counters have.
      - record: service:causeway_connection_failures:ratio_rate5m
        expr: >-
          (
            sum by (destination_service) (
              rate(causeway_traffic_connections_total{
                direction="outbound",failure!="",failure!="cancelled"}[5m])
              or label_replace(rate(causeway_traffic_broken_connections_total{
                direction="outbound",failure!="cancelled"}[5m]), "broken", "true", "", "")
            )
            or 0 * service:causeway_connections:rate5m
          ) / (service:causeway_connections:rate5m > 0)
      - record: service_le:causeway_response_seconds_bucket:rate5m
        expr: >-
          sum by (destination_service, le)
          (rate(causeway_traffic_response_seconds_bucket{direction="outbound"}[5m]))
      - record: service:causeway_response_seconds:p50_5m
        expr: histogram_quantile(0.5, service_le:causeway_response_seconds_bucket:rate5m)
      - record: service:causeway_response_seconds:p95_5m
        expr: histogram_quantile(0.95, service_le:causeway_response_seconds_bucket:rate5m)
      - record: service:causeway_response_seconds:p99_5m
        expr: histogram_quantile(0.99, service_le:causeway_response_seconds_bucket:rate5m)
      - record: regions:causeway_cross_region_bytes:rate5m
        expr: sum by (from_region, to_region) (rate(causeway_traffic_cross_region_bytes_total[5m]))
