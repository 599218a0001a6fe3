# Values for Red Hat OpenShift.
# They follow its documentation and have not run on it.
profile: production
openshift: true
gateway:
  exposure:
    # The restricted security context constraints forbid HostPort. For LoadBalancer, take the
    # annotations from the file for your cloud. On AWS, load balancers cannot target pods, so use
    # only service.beta.kubernetes.io/aws-load-balancer-type: nlb.
    type: NodePort
