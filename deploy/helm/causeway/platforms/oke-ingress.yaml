# Values for Gateways on OKE, in addition to oke.yaml. They follow its documentation and have not
# run on it. Existing Gateways get a new load balancer, with another address.
ingress:
  enabled: true
  service:
    annotations:
      # The default type hides the addresses of clients, and is limited to 100 Mbit/s. Each Gateway
      # needs one of these besides the three of oke.yaml: check your tenancy's limit.
      oci.oraclecloud.com/load-balancer-type: nlb
      oci-network-load-balancer.oraclecloud.com/is-preserve-source: "true"
      # Otherwise the Gateway's status, and so external-dns, gets the private address too.
      oci-network-load-balancer.oraclecloud.com/external-ip-only: "true"
      oci-network-load-balancer.oraclecloud.com/security-list-management-mode: All
