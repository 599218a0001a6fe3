# Values for Google Kubernetes Engine (GKE) Standard.
# They follow its documentation and have not run on it.
profile: production
agent: { raiseSocketBuffers: true }
gateway:
  exposure:
    type: LoadBalancer
    # For private addresses:
    # annotations: { networking.gke.io/load-balancer-type: Internal }
sidecar:
  # GKE can give pods and Services addresses in 240.0.0.0/4. Choose a /8 in it that your VPC does
  # not use. With Dataplane V2, the kubelet's probes can come from a link-local address. Keep these
  # lines if you set sidecar.config elsewhere, because Helm replaces the text.
  config: |
    vip-range = "254.0.0.0/8"
    probe-from = ["169.254.0.0/16"]
