# Values for Oracle Kubernetes Engine (OKE) with managed nodes.
# They follow its documentation and have not run on it.
profile: production
# Most regions have one availability domain.
faultDomainLabel: oci.oraclecloud.com/fault-domain
agent: { raiseSocketBuffers: true }
gateway:
  exposure:
    type: LoadBalancer
    annotations:
      # Only network load balancers forward UDP.
      oci.oraclecloud.com/load-balancer-type: nlb
      # OKE refuses other modes for UDP, so open the ports yourself.
      oci-network-load-balancer.oraclecloud.com/security-list-management-mode: None
      # For private addresses:
      # oci-network-load-balancer.oraclecloud.com/internal: "true"
