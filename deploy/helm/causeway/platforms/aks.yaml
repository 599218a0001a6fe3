# Values for Azure Kubernetes Service (AKS).
# They follow its documentation and have not run on it.
profile: production
agent: { raiseSocketBuffers: true }
gateway:
  exposure:
    type: LoadBalancer
    # For private addresses:
    # annotations: { service.beta.kubernetes.io/azure-load-balancer-internal: "true" }
injector:
  # Otherwise AKS changes the webhooks' namespaceSelector, and upgrades fail with a conflict.
  webhookAnnotations: { admissions.enforcer/disabled: "true" }
