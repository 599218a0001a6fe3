# Values for Gateways on EKS, in addition to eks.yaml. They follow its documentation and have not
# run on it. Existing Gateways get a new load balancer, with another address.
ingress:
  enabled: true
  service:
    annotations:
      service.beta.kubernetes.io/aws-load-balancer-type: external
      # The default is internal.
      service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing
      # Pods as targets, which see the addresses of clients without the PROXY protocol.
      service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip
      service.beta.kubernetes.io/aws-load-balancer-target-group-attributes: >-
        preserve_client_ip.enabled=true
      service.beta.kubernetes.io/aws-load-balancer-attributes: >-
        load_balancing.cross_zone.enabled=true
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-protocol: HTTP
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-port: "7446"
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-path: /ready
