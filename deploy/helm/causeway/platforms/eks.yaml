# Values for Amazon EKS with EC2 nodes and the AWS Load Balancer Controller.
# They follow its documentation and have not run on it.
profile: production
agent: { raiseSocketBuffers: true }
gateway:
  exposure:
    type: LoadBalancer
    annotations:
      # Only network load balancers forward UDP.
      service.beta.kubernetes.io/aws-load-balancer-type: external
      service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip
      # For private addresses: internal.
      service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing
      # Each load balancer has one gateway, which can be in any zone.
      service.beta.kubernetes.io/aws-load-balancer-attributes: >-
        load_balancing.cross_zone.enabled=true
      # Puts TCP and UDP on one port, if gateway.exposure.tcp is true.
      service.beta.kubernetes.io/aws-load-balancer-enable-tcp-udp-listener: "true"
      # Health checks cannot use UDP.
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-protocol: HTTP
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-port: "7445"
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-path: /ready
