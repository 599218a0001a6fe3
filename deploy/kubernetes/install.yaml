# Installs Causeway without Helm. Fill in the cluster name, its region, and the registry to which
# deploy/publish pushed the image:
#
#   sed 's/MY-CLUSTER/phx/; s/MY-REGION/us-phoenix-1/; s|MY-REGISTRY|registry.example|' \
#       install.yaml | kubectl apply --server-side -f -
#
# To upgrade a cluster without turning on new defaults (docs/defaults.md), add '/--defaults=/d'
# to the sed script.
#
# Generated from the chart by deploy/kubernetes/render. Do not edit.
apiVersion: v1
kind: Namespace
metadata:
  name: causeway-system
  labels:
    # The node agents are privileged.
    pod-security.kubernetes.io/enforce: privileged
    pod-security.kubernetes.io/audit: privileged
    pod-security.kubernetes.io/warn: privileged
---
# Source: causeway/templates/gateways.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: causeway-gateway
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: causeway-gateway
  policyTypes: [Ingress]
  ingress:
    # The overlay, for sidecars, other gateways and other clusters.
    - ports: [{ port: 7443, protocol: UDP }, { port: 7443, protocol: TCP }]
    # The webhook. During an upgrade, pods that are not replaced yet have another port.
    - ports:
        - port: 10250
        - port: 7450
    # Metrics.
    - ports: [{ port: 7445 }, { port: 7447 }]
    # DNS for the cluster set.
    - ports: [{ port: 7453, protocol: UDP }, { port: 7453, protocol: TCP }]

---
# Source: causeway/templates/proxy.yaml
# Proxy ports depend on the Services. This keeps them open under a namespace's default-deny policy.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: causeway-proxy
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: causeway-proxy
  policyTypes: [Ingress]
  ingress: [{}]

---
# Source: causeway/templates/quota.yaml
apiVersion: v1
kind: ResourceQuota
metadata:
  name: causeway-system-priority
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  # Effectively unlimited.
  hard: { pods: 1G }
  scopeSelector:
    matchExpressions:
      - { scopeName: PriorityClass, operator: In, values: ["system-node-critical"] }

---
# Source: causeway/templates/gateways.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: causeway-gateway
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: causeway-gateway
---
# Source: causeway/templates/proxy.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: causeway-proxy
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: causeway-proxy
---
# Source: causeway/templates/access.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: causeway-gateway
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
automountServiceAccountToken: false
---
# Source: causeway/templates/proxy.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: causeway-proxy
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
automountServiceAccountToken: false
---
# Source: causeway/templates/definitions.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/part-of: causeway
  name: accesspolicies.causeway.mesh
spec:
  group: causeway.mesh
  names:
    categories:
    - causeway
    kind: AccessPolicy
    listKind: AccessPolicyList
    plural: accesspolicies
    singular: accesspolicy
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.service
      name: Service
      type: string
    - jsonPath: .spec.mode
      name: Mode
      type: string
    - jsonPath: .status.conditions[?(@.type=="Accepted")].status
      name: Accepted
      type: string
    - jsonPath: .status.conditions[?(@.type=="Programmed")].status
      name: Programmed
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1
    schema:
      openAPIV3Schema:
        description: >-
          Controls access to a service or to all services in a namespace; once a policy
          is enforced, anything not allowed is denied.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            x-kubernetes-preserve-unknown-fields: true
            properties:
              externalAuth:
                nullable: true
                x-kubernetes-preserve-unknown-fields: true
                description: >-
                  Requests that the rules allow also need the consent of this server. With it, a
                  policy without rules denies nothing else. A dry run does not ask the server.
                properties:
                  except:
                    nullable: true
                    description: Requests that need no check.
                    items:
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        grpc:
                          nullable: true
                          description: "gRPC methods: package.Service/Method, or package.Service/*."
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        hosts:
                          nullable: true
                          description: HTTP request hosts; *.DOMAIN matches all subdomains.
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        methods:
                          nullable: true
                          description: HTTP methods, in upper case.
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        paths:
                          nullable: true
                          description: HTTP request paths; /orders/* matches everything under /orders/.
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        ports:
                          nullable: true
                          description: Service ports, such as 80, or 53/udp for UDP.
                          items:
                            x-kubernetes-preserve-unknown-fields: true
                          maxItems: 64
                          minItems: 1
                          type: array
                      type: object
                    maxItems: 64
                    minItems: 1
                    type: array
                  server:
                    nullable: true
                    x-kubernetes-preserve-unknown-fields: true
                    description: How to ask it.
                    properties:
                      backendRef:
                        nullable: true
                        x-kubernetes-preserve-unknown-fields: true
                        description: The server.
                        properties:
                          name:
                            nullable: true
                            description: Its service.
                            type: string
                          port:
                            nullable: true
                            description: Its port.
                            maximum: 65535
                            minimum: 1
                            type: integer
                        required:
                        - name
                        - port
                        type: object
                      forwardBody:
                        nullable: true
                        x-kubernetes-preserve-unknown-fields: true
                        description: Also sends the request's body. Only in routes.
                        properties:
                          maxSize:
                            nullable: true
                            description: Requests with more bytes get 413. With 0, no body is sent. Defaults to 0.
                            maximum: 65535
                            minimum: 0
                            type: integer
                        type: object
                      grpc:
                        nullable: true
                        x-kubernetes-preserve-unknown-fields: true
                        description: Settings for GRPC.
                        properties:
                          allowedHeaders:
                            nullable: true
                            description: The headers that it gets. Defaults to all.
                            items:
                              type: string
                            maxItems: 64
                            minItems: 0
                            type: array
                        type: object
                      http:
                        nullable: true
                        x-kubernetes-preserve-unknown-fields: true
                        description: Settings for HTTP.
                        properties:
                          allowedHeaders:
                            nullable: true
                            description: The headers that it gets besides host and authorization.
                            items:
                              type: string
                            maxItems: 64
                            minItems: 0
                            type: array
                          allowedResponseHeaders:
                            nullable: true
                            description: >-
                              The headers of its response that the application gets; the client's own are
                              removed. Defaults to all but content-*, date and server.
                            items:
                              type: string
                            maxItems: 64
                            minItems: 0
                            type: array
                          path:
                            nullable: true
                            description: A prefix for the request's path, or the whole path if it gets x-forwarded-uri.
                            type: string
                        type: object
                      protocol:
                        nullable: true
                        description: >-
                          With HTTP, status 200 allows the request. GRPC is Envoy's ext_authz protocol,
                          version 3.
                        enum:
                        - HTTP
                        - GRPC
                        type: string
                      timeout:
                        nullable: true
                        description: How long the server may take. Defaults to "2s".
                        type: string
                    required:
                    - protocol
                    - backendRef
                    type: object
                  to:
                    nullable: true
                    description: The requests to check. Defaults to all. Other traffic to their ports is refused.
                    items:
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        grpc:
                          nullable: true
                          description: "gRPC methods: package.Service/Method, or package.Service/*."
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        hosts:
                          nullable: true
                          description: HTTP request hosts; *.DOMAIN matches all subdomains.
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        methods:
                          nullable: true
                          description: HTTP methods, in upper case.
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        paths:
                          nullable: true
                          description: HTTP request paths; /orders/* matches everything under /orders/.
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        ports:
                          nullable: true
                          description: Service ports, such as 80, or 53/udp for UDP.
                          items:
                            x-kubernetes-preserve-unknown-fields: true
                          maxItems: 64
                          minItems: 1
                          type: array
                      type: object
                    maxItems: 64
                    minItems: 1
                    type: array
                required:
                - server
                type: object
              jwt:
                nullable: true
                description: "Trusted issuers of end-user tokens (Authorization: Bearer). A request with any other token gets 401. Defaults to []."
                items:
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    audiences:
                      nullable: true
                      description: >-
                        Accepted audiences (aud); a token must match one. If omitted, any audience is
                        accepted.
                      items:
                        type: string
                      maxItems: 16
                      minItems: 1
                      type: array
                    issuer:
                      nullable: true
                      description: The token issuer, as it appears in the iss claim.
                      type: string
                    jwks:
                      nullable: true
                      description: "The issuer's public keys, instead of jwksUri: RSA, EC (P-256 or P-384) or Ed25519."
                      x-kubernetes-preserve-unknown-fields: true
                    jwksUri:
                      nullable: true
                      description: >-
                        URL of the issuer's public keys (jwks_uri in its openid-configuration). The
                        service's sidecars fetch them.
                      type: string
                  required:
                  - issuer
                  type: object
                maxItems: 8
                minItems: 0
                type: array
              mode:
                nullable: true
                description: >-
                  Whether the policy is enforced, or only logs and counts what it would refuse.
                  Defaults to "enforce".
                enum:
                - enforce
                - dry-run
                type: string
              namespaces:
                nullable: true
                x-kubernetes-preserve-unknown-fields: true
                description: Limits a platform policy for *.* to the services of some namespaces.
                properties:
                  exclude:
                    nullable: true
                    description: Leaves out these.
                    items:
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                  include:
                    nullable: true
                    description: Their names, each with at most one * wildcard.
                    items:
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                required:
                - include
                type: object
              rules:
                nullable: true
                description: The rules; an empty list denies everyone. Defaults to [].
                items:
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    action:
                      nullable: true
                      description: The action for matching traffic.
                      enum:
                      - allow
                      - deny
                      - pass
                      type: string
                    from:
                      nullable: true
                      description: >-
                        Callers; any one must match. If omitted, all workloads of the mesh match.
                        Unauthenticated callers are only allowed by their network.
                      items:
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          cidr:
                            nullable: true
                            description: >-
                              A network of callers without a sidecar. With other fields, which cannot include
                              spiffeId, a network of the clients of the ingress that those fields name.
                            type: string
                          cluster:
                            nullable: true
                            description: The caller's cluster; may contain one * wildcard.
                            type: string
                          clusterSelector:
                            nullable: true
                            description: >-
                              The labels of the caller's cluster, such as env=prod,region!=eu. A linked
                              cluster outside the federation matches in every deny rule and in no allow rule.
                            type: string
                          namespace:
                            nullable: true
                            description: The caller's namespace, in any cluster; may contain one * wildcard.
                            type: string
                          serviceAccount:
                            nullable: true
                            description: The caller's service account; may contain one * wildcard.
                            type: string
                          spiffeId:
                            nullable: true
                            description: The caller's identity; a trailing /* matches all identities under it.
                            type: string
                          trustDomain:
                            nullable: true
                            description: The caller's trust domain; may contain one * wildcard.
                            type: string
                        type: object
                      maxItems: 64
                      minItems: 1
                      type: array
                    to:
                      nullable: true
                      description: Operations; any one must match. If omitted, all operations match.
                      items:
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          grpc:
                            nullable: true
                            description: "gRPC methods: package.Service/Method, or package.Service/*."
                            items:
                              type: string
                            maxItems: 64
                            minItems: 1
                            type: array
                          hosts:
                            nullable: true
                            description: HTTP request hosts; *.DOMAIN matches all subdomains.
                            items:
                              type: string
                            maxItems: 64
                            minItems: 1
                            type: array
                          methods:
                            nullable: true
                            description: HTTP methods, in upper case.
                            items:
                              type: string
                            maxItems: 64
                            minItems: 1
                            type: array
                          paths:
                            nullable: true
                            description: HTTP request paths; /orders/* matches everything under /orders/.
                            items:
                              type: string
                            maxItems: 64
                            minItems: 1
                            type: array
                          ports:
                            nullable: true
                            description: Service ports, such as 80, or 53/udp for UDP.
                            items:
                              x-kubernetes-preserve-unknown-fields: true
                            maxItems: 64
                            minItems: 1
                            type: array
                        type: object
                      maxItems: 64
                      minItems: 1
                      type: array
                    when:
                      nullable: true
                      x-kubernetes-preserve-unknown-fields: true
                      description: Additional conditions; all must match.
                      properties:
                        claims:
                          nullable: true
                          additionalProperties:
                            nullable: true
                            items:
                              type: string
                            maxItems: 64
                            minItems: 1
                            type: array
                          description: >-
                            Required claims of an end-user token from an issuer in jwt. Each claim must
                            have one of the listed values; * matches any value. For a nested claim, write
                            `realm_access[roles]`.
                          type: object
                        headers:
                          nullable: true
                          additionalProperties:
                            nullable: true
                            items:
                              type: string
                            maxItems: 64
                            minItems: 1
                            type: array
                          description: >-
                            Required request headers. Each header must have one of the listed values; *
                            matches any value.
                          type: object
                      type: object
                  required:
                  - action
                  type: object
                maxItems: 64
                minItems: 0
                type: array
              service:
                nullable: true
                description: >-
                  The service that the policy applies to, in this object's namespace; * for all
                  services there. In Causeway's namespace it may be any SERVICE.NAMESPACE,
                  *.NAMESPACE or *.*.
                type: string
              tier:
                nullable: true
                description: >-
                  A platform policy is evaluated first. Its first matching rule denies a call, or
                  passes it on to the other policies; so does no match. On Kubernetes it must be
                  in Causeway's namespace.
                enum:
                - namespace
                - platform
                type: string
            required:
            - service
            type: object
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  - reason
                  - message
                  - lastTransitionTime
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: causeway/templates/definitions.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/part-of: causeway
  name: routes.causeway.mesh
spec:
  group: causeway.mesh
  names:
    categories:
    - causeway
    kind: Route
    listKind: RouteList
    plural: routes
    singular: route
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Accepted")].status
      name: Accepted
      type: string
    - jsonPath: .status.conditions[?(@.type=="Programmed")].status
      name: Programmed
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1
    schema:
      openAPIV3Schema:
        description: Routing rules for requests to a service, modeled on the Gateway API's HTTPRoute.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            x-kubernetes-preserve-unknown-fields: true
            properties:
              hostnames:
                nullable: true
                description: >-
                  The request hosts that the route applies to; *.a.b matches all subdomains of
                  a.b. Defaults to all hosts.
                items:
                  type: string
                maxItems: 16
                minItems: 0
                type: array
              parentRefs:
                nullable: true
                description: The services that the route applies to, each for one port or all ports.
                items:
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    from:
                      nullable: true
                      description: >-
                        The callers that the route applies to; they then ignore routes without from. If
                        omitted, it applies to all callers that no other route names.
                      items:
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          namespace:
                            nullable: true
                            description: The caller's namespace.
                            type: string
                          serviceAccount:
                            nullable: true
                            description: The caller's service account. Defaults to any in the namespace.
                            type: string
                        required:
                        - namespace
                        type: object
                      maxItems: 16
                      minItems: 0
                      type: array
                    name:
                      nullable: true
                      description: The service.
                      type: string
                    port:
                      nullable: true
                      description: Restricts the route to one port. Defaults to all ports.
                      maximum: 65535
                      minimum: 1
                      type: integer
                  required:
                  - name
                  type: object
                maxItems: 16
                minItems: 1
                type: array
              rules:
                nullable: true
                description: >-
                  Each request is handled by the best-matching rule across all routes of the
                  service, as in the Gateway API. Unmatched requests get 404.
                items:
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    adaptiveConcurrency:
                      nullable: true
                      description: >-
                        Whether to limit concurrent requests to what a backend can handle without
                        queuing. Defaults to false.
                      type: boolean
                    backendRefs:
                      nullable: true
                      description: Weighted backends for the requests. Defaults to the service itself.
                      items:
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          cluster:
                            nullable: true
                            description: >-
                              Restricts endpoints to this cluster. Defaults to the nearest cluster that has
                              endpoints.
                            type: string
                          clusterset:
                            nullable: true
                            description: >-
                              Whether to use the clusters that export the service, even if this cluster has
                              its own. Has no effect together with cluster. Defaults to false.
                            type: boolean
                          filters:
                            nullable: true
                            description: >-
                              Filters for this backend's requests and responses, in addition to the rule's
                              filters.
                            items:
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                requestHeaderModifier:
                                  nullable: true
                                  x-kubernetes-preserve-unknown-fields: true
                                  description: Modifies request headers.
                                  properties:
                                    add:
                                      nullable: true
                                      description: Headers to add, keeping existing values.
                                      items:
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            nullable: true
                                            description: Its name.
                                            type: string
                                          value:
                                            nullable: true
                                            description: Its value.
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      maxItems: 16
                                      minItems: 0
                                      type: array
                                    remove:
                                      nullable: true
                                      description: Headers to remove.
                                      items:
                                        type: string
                                      maxItems: 16
                                      minItems: 0
                                      type: array
                                    set:
                                      nullable: true
                                      description: Headers to set, replacing existing values.
                                      items:
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            nullable: true
                                            description: Its name.
                                            type: string
                                          value:
                                            nullable: true
                                            description: Its value.
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      maxItems: 16
                                      minItems: 0
                                      type: array
                                  type: object
                                requestMirror:
                                  nullable: true
                                  x-kubernetes-preserve-unknown-fields: true
                                  description: >-
                                    Mirrors requests to another backend and discards the responses. At most 4
                                    mirrors.
                                  properties:
                                    backendRef:
                                      nullable: true
                                      x-kubernetes-preserve-unknown-fields: true
                                      description: The mirror backend. Its weight is ignored.
                                      properties:
                                        cluster:
                                          nullable: true
                                          description: >-
                                            Restricts endpoints to this cluster. Defaults to the nearest cluster that has
                                            endpoints.
                                          type: string
                                        clusterset:
                                          nullable: true
                                          description: >-
                                            Whether to use the clusters that export the service, even if this cluster has
                                            its own. Has no effect together with cluster. Defaults to false.
                                          type: boolean
                                        name:
                                          nullable: true
                                          description: The service.
                                          type: string
                                        port:
                                          nullable: true
                                          description: The port. Defaults to the port that the client requested.
                                          maximum: 65535
                                          minimum: 1
                                          type: integer
                                        weight:
                                          nullable: true
                                          description: The weight, relative to the other backends. Defaults to 1.
                                          maximum: 1000000
                                          minimum: 0
                                          type: integer
                                      required:
                                      - name
                                      type: object
                                    percent:
                                      nullable: true
                                      description: The percentage of requests to mirror. Defaults to 100.
                                      maximum: 100
                                      minimum: 0
                                      type: number
                                  required:
                                  - backendRef
                                  type: object
                                responseHeaderModifier:
                                  nullable: true
                                  x-kubernetes-preserve-unknown-fields: true
                                  description: Modifies response headers.
                                  properties:
                                    add:
                                      nullable: true
                                      description: Headers to add, keeping existing values.
                                      items:
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            nullable: true
                                            description: Its name.
                                            type: string
                                          value:
                                            nullable: true
                                            description: Its value.
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      maxItems: 16
                                      minItems: 0
                                      type: array
                                    remove:
                                      nullable: true
                                      description: Headers to remove.
                                      items:
                                        type: string
                                      maxItems: 16
                                      minItems: 0
                                      type: array
                                    set:
                                      nullable: true
                                      description: Headers to set, replacing existing values.
                                      items:
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            nullable: true
                                            description: Its name.
                                            type: string
                                          value:
                                            nullable: true
                                            description: Its value.
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      maxItems: 16
                                      minItems: 0
                                      type: array
                                  type: object
                                type:
                                  nullable: true
                                  description: The filter type, matching the field that is set. Optional.
                                  enum:
                                  - RequestHeaderModifier
                                  - ResponseHeaderModifier
                                  - URLRewrite
                                  - RequestMirror
                                  type: string
                                urlRewrite:
                                  nullable: true
                                  x-kubernetes-preserve-unknown-fields: true
                                  description: Rewrites the host or path sent to the server.
                                  properties:
                                    hostname:
                                      nullable: true
                                      description: The new host.
                                      type: string
                                    path:
                                      nullable: true
                                      x-kubernetes-preserve-unknown-fields: true
                                      description: The path rewrite.
                                      properties:
                                        replaceFullPath:
                                          nullable: true
                                          description: >-
                                            Replaces the whole path. $1 to $9 stand for the groups of a regular expression
                                            that the path has matched.
                                          type: string
                                        replacePrefixMatch:
                                          nullable: true
                                          description: Replaces the matched prefix.
                                          type: string
                                        type:
                                          nullable: true
                                          description: The type, matching the field that is set. Optional.
                                          enum:
                                          - ReplaceFullPath
                                          - ReplacePrefixMatch
                                          type: string
                                      type: object
                                  type: object
                              type: object
                            maxItems: 16
                            minItems: 0
                            type: array
                          name:
                            nullable: true
                            description: The service.
                            type: string
                          port:
                            nullable: true
                            description: The port. Defaults to the port that the client requested.
                            maximum: 65535
                            minimum: 1
                            type: integer
                          weight:
                            nullable: true
                            description: The weight, relative to the other backends. Defaults to 1.
                            maximum: 1000000
                            minimum: 0
                            type: integer
                        required:
                        - name
                        type: object
                      maxItems: 16
                      minItems: 0
                      type: array
                    circuitBreaker:
                      nullable: true
                      x-kubernetes-preserve-unknown-fields: true
                      description: Limits that protect a backend from overload. Omitted limits do not apply.
                      properties:
                        consecutiveErrors:
                          nullable: true
                          description: The breaker opens after this many consecutive errors.
                          maximum: 10000
                          minimum: 1
                          type: integer
                        maxConnections:
                          nullable: true
                          description: Maximum connections to a backend on a tcp port.
                          maximum: 1000000
                          minimum: 1
                          type: integer
                        maxPendingRequests:
                          nullable: true
                          description: Maximum requests queued while maxRequests is reached. Defaults to none.
                          maximum: 1000000
                          minimum: 1
                          type: integer
                        maxRequests:
                          nullable: true
                          description: Maximum concurrent requests to a backend.
                          maximum: 1000000
                          minimum: 1
                          type: integer
                        openFor:
                          nullable: true
                          description: >-
                            How long the breaker initially stays open; doubles when probes fail. Defaults
                            to "5s".
                          type: string
                        probes:
                          nullable: true
                          description: Consecutive requests that must succeed before the breaker closes. Defaults to 3.
                          maximum: 100
                          minimum: 1
                          type: integer
                        successRate:
                          nullable: true
                          x-kubernetes-preserve-unknown-fields: true
                          description: The breaker opens when the success rate is too low.
                          properties:
                            minRequests:
                              nullable: true
                              description: Minimum number of requests before the rate is evaluated. Defaults to 20.
                              maximum: 1000000
                              minimum: 1
                              type: integer
                            percent:
                              nullable: true
                              description: Minimum success rate.
                              maximum: 100
                              minimum: 0
                              type: number
                            window:
                              nullable: true
                              description: Period over which the rate is measured. Defaults to "10s".
                              type: string
                          required:
                          - percent
                          type: object
                      type: object
                    filters:
                      nullable: true
                      description: Filters applied to requests and responses, each at most once.
                      items:
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          cors:
                            nullable: true
                            x-kubernetes-preserve-unknown-fields: true
                            description: >-
                              Cross-origin resource sharing. The sidecar responds to preflight requests
                              itself.
                            properties:
                              allowCredentials:
                                nullable: true
                                description: Whether requests may include credentials such as cookies. Defaults to false.
                                type: boolean
                              allowHeaders:
                                nullable: true
                                description: Request headers that scripts may send; * for all.
                                items:
                                  type: string
                                maxItems: 64
                                minItems: 0
                                type: array
                              allowMethods:
                                nullable: true
                                description: Allowed methods in addition to GET, HEAD and POST; * for all.
                                items:
                                  type: string
                                maxItems: 16
                                minItems: 0
                                type: array
                              allowOrigins:
                                nullable: true
                                description: "Allowed origins: `https://shop.example`, `https://*.shop.example` or *."
                                items:
                                  type: string
                                maxItems: 64
                                minItems: 0
                                type: array
                              exposeHeaders:
                                nullable: true
                                description: Response headers that scripts may read; * for all.
                                items:
                                  type: string
                                maxItems: 64
                                minItems: 0
                                type: array
                              maxAge:
                                nullable: true
                                description: How long browsers may cache a preflight response, in seconds. Defaults to 5.
                                maximum: 2147483647
                                minimum: 1
                                type: integer
                            type: object
                          externalAuth:
                            nullable: true
                            x-kubernetes-preserve-unknown-fields: true
                            description: >-
                              Asks a server whether the request may pass, in the ingress or the caller's
                              sidecar. To protect a service from every caller, use externalAuth in its access
                              policy.
                            properties:
                              backendRef:
                                nullable: true
                                x-kubernetes-preserve-unknown-fields: true
                                description: The server.
                                properties:
                                  name:
                                    nullable: true
                                    description: Its service.
                                    type: string
                                  port:
                                    nullable: true
                                    description: Its port.
                                    maximum: 65535
                                    minimum: 1
                                    type: integer
                                required:
                                - name
                                - port
                                type: object
                              forwardBody:
                                nullable: true
                                x-kubernetes-preserve-unknown-fields: true
                                description: Also sends the request's body. Only in routes.
                                properties:
                                  maxSize:
                                    nullable: true
                                    description: Requests with more bytes get 413. With 0, no body is sent. Defaults to 0.
                                    maximum: 65535
                                    minimum: 0
                                    type: integer
                                type: object
                              grpc:
                                nullable: true
                                x-kubernetes-preserve-unknown-fields: true
                                description: Settings for GRPC.
                                properties:
                                  allowedHeaders:
                                    nullable: true
                                    description: The headers that it gets. Defaults to all.
                                    items:
                                      type: string
                                    maxItems: 64
                                    minItems: 0
                                    type: array
                                type: object
                              http:
                                nullable: true
                                x-kubernetes-preserve-unknown-fields: true
                                description: Settings for HTTP.
                                properties:
                                  allowedHeaders:
                                    nullable: true
                                    description: The headers that it gets besides host and authorization.
                                    items:
                                      type: string
                                    maxItems: 64
                                    minItems: 0
                                    type: array
                                  allowedResponseHeaders:
                                    nullable: true
                                    description: >-
                                      The headers of its response that the application gets; the client's own are
                                      removed. Defaults to all but content-*, date and server.
                                    items:
                                      type: string
                                    maxItems: 64
                                    minItems: 0
                                    type: array
                                  path:
                                    nullable: true
                                    description: A prefix for the request's path, or the whole path if it gets x-forwarded-uri.
                                    type: string
                                type: object
                              protocol:
                                nullable: true
                                description: >-
                                  With HTTP, status 200 allows the request. GRPC is Envoy's ext_authz protocol,
                                  version 3.
                                enum:
                                - HTTP
                                - GRPC
                                type: string
                              timeout:
                                nullable: true
                                description: How long the server may take. Defaults to "2s".
                                type: string
                            required:
                            - protocol
                            - backendRef
                            type: object
                          faultInjection:
                            nullable: true
                            x-kubernetes-preserve-unknown-fields: true
                            description: Injects faults, for testing.
                            properties:
                              abort:
                                nullable: true
                                x-kubernetes-preserve-unknown-fields: true
                                description: Fails requests with an error.
                                properties:
                                  grpcStatus:
                                    nullable: true
                                    description: The gRPC status, as an alternative to the HTTP status.
                                    type: string
                                  percent:
                                    nullable: true
                                    description: The percentage of requests to fail. Defaults to 100.
                                    maximum: 100
                                    minimum: 0
                                    type: number
                                  statusCode:
                                    nullable: true
                                    description: The HTTP status.
                                    maximum: 599
                                    minimum: 400
                                    type: integer
                                type: object
                              delay:
                                nullable: true
                                x-kubernetes-preserve-unknown-fields: true
                                description: Delays requests before forwarding them.
                                properties:
                                  duration:
                                    nullable: true
                                    description: The delay.
                                    type: string
                                  percent:
                                    nullable: true
                                    description: The percentage of requests to delay. Defaults to 100.
                                    maximum: 100
                                    minimum: 0
                                    type: number
                                required:
                                - duration
                                type: object
                              headers:
                                nullable: true
                                description: Restricts faults to requests that match all of these headers.
                                items:
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      nullable: true
                                      description: The name.
                                      type: string
                                    type:
                                      nullable: true
                                      description: How the value is compared. Defaults to "Exact".
                                      enum:
                                      - Exact
                                      - RegularExpression
                                      - Present
                                      type: string
                                    value:
                                      nullable: true
                                      description: The value or regular expression. Omit it for the type Present.
                                      type: string
                                  required:
                                  - name
                                  type: object
                                maxItems: 16
                                minItems: 0
                                type: array
                            type: object
                          requestHeaderModifier:
                            nullable: true
                            x-kubernetes-preserve-unknown-fields: true
                            description: Modifies request headers.
                            properties:
                              add:
                                nullable: true
                                description: Headers to add, keeping existing values.
                                items:
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      nullable: true
                                      description: Its name.
                                      type: string
                                    value:
                                      nullable: true
                                      description: Its value.
                                      type: string
                                  required:
                                  - name
                                  - value
                                  type: object
                                maxItems: 16
                                minItems: 0
                                type: array
                              remove:
                                nullable: true
                                description: Headers to remove.
                                items:
                                  type: string
                                maxItems: 16
                                minItems: 0
                                type: array
                              set:
                                nullable: true
                                description: Headers to set, replacing existing values.
                                items:
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      nullable: true
                                      description: Its name.
                                      type: string
                                    value:
                                      nullable: true
                                      description: Its value.
                                      type: string
                                  required:
                                  - name
                                  - value
                                  type: object
                                maxItems: 16
                                minItems: 0
                                type: array
                            type: object
                          requestMirror:
                            nullable: true
                            x-kubernetes-preserve-unknown-fields: true
                            description: >-
                              Mirrors requests to another backend and discards the responses. At most 4
                              mirrors.
                            properties:
                              backendRef:
                                nullable: true
                                x-kubernetes-preserve-unknown-fields: true
                                description: The mirror backend. Its weight is ignored.
                                properties:
                                  cluster:
                                    nullable: true
                                    description: >-
                                      Restricts endpoints to this cluster. Defaults to the nearest cluster that has
                                      endpoints.
                                    type: string
                                  clusterset:
                                    nullable: true
                                    description: >-
                                      Whether to use the clusters that export the service, even if this cluster has
                                      its own. Has no effect together with cluster. Defaults to false.
                                    type: boolean
                                  name:
                                    nullable: true
                                    description: The service.
                                    type: string
                                  port:
                                    nullable: true
                                    description: The port. Defaults to the port that the client requested.
                                    maximum: 65535
                                    minimum: 1
                                    type: integer
                                  weight:
                                    nullable: true
                                    description: The weight, relative to the other backends. Defaults to 1.
                                    maximum: 1000000
                                    minimum: 0
                                    type: integer
                                required:
                                - name
                                type: object
                              percent:
                                nullable: true
                                description: The percentage of requests to mirror. Defaults to 100.
                                maximum: 100
                                minimum: 0
                                type: number
                            required:
                            - backendRef
                            type: object
                          requestRedirect:
                            nullable: true
                            x-kubernetes-preserve-unknown-fields: true
                            description: Responds with a redirect. Omitted parts are taken from the request.
                            properties:
                              hostname:
                                nullable: true
                                description: The new host.
                                type: string
                              path:
                                nullable: true
                                x-kubernetes-preserve-unknown-fields: true
                                description: The path rewrite.
                                properties:
                                  replaceFullPath:
                                    nullable: true
                                    description: >-
                                      Replaces the whole path. $1 to $9 stand for the groups of a regular expression
                                      that the path has matched.
                                    type: string
                                  replacePrefixMatch:
                                    nullable: true
                                    description: Replaces the matched prefix.
                                    type: string
                                  type:
                                    nullable: true
                                    description: The type, matching the field that is set. Optional.
                                    enum:
                                    - ReplaceFullPath
                                    - ReplacePrefixMatch
                                    type: string
                                type: object
                              port:
                                nullable: true
                                description: The new port. If only the scheme is set, its default port is used.
                                maximum: 65535
                                minimum: 1
                                type: integer
                              scheme:
                                nullable: true
                                description: The new scheme.
                                enum:
                                - http
                                - https
                                type: string
                              statusCode:
                                nullable: true
                                description: The response status. Defaults to 302.
                                enum:
                                - 301
                                - 302
                                - 303
                                - 307
                                - 308
                                maximum: 65535
                                minimum: 0
                                type: integer
                            type: object
                          responseHeaderModifier:
                            nullable: true
                            x-kubernetes-preserve-unknown-fields: true
                            description: Modifies response headers.
                            properties:
                              add:
                                nullable: true
                                description: Headers to add, keeping existing values.
                                items:
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      nullable: true
                                      description: Its name.
                                      type: string
                                    value:
                                      nullable: true
                                      description: Its value.
                                      type: string
                                  required:
                                  - name
                                  - value
                                  type: object
                                maxItems: 16
                                minItems: 0
                                type: array
                              remove:
                                nullable: true
                                description: Headers to remove.
                                items:
                                  type: string
                                maxItems: 16
                                minItems: 0
                                type: array
                              set:
                                nullable: true
                                description: Headers to set, replacing existing values.
                                items:
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      nullable: true
                                      description: Its name.
                                      type: string
                                    value:
                                      nullable: true
                                      description: Its value.
                                      type: string
                                  required:
                                  - name
                                  - value
                                  type: object
                                maxItems: 16
                                minItems: 0
                                type: array
                            type: object
                          type:
                            nullable: true
                            description: The filter type, matching the field that is set. Optional.
                            enum:
                            - RequestHeaderModifier
                            - ResponseHeaderModifier
                            - URLRewrite
                            - RequestRedirect
                            - RequestMirror
                            - FaultInjection
                            - CORS
                            - ExternalAuth
                            type: string
                          urlRewrite:
                            nullable: true
                            x-kubernetes-preserve-unknown-fields: true
                            description: Rewrites the host or path sent to the server.
                            properties:
                              hostname:
                                nullable: true
                                description: The new host.
                                type: string
                              path:
                                nullable: true
                                x-kubernetes-preserve-unknown-fields: true
                                description: The path rewrite.
                                properties:
                                  replaceFullPath:
                                    nullable: true
                                    description: >-
                                      Replaces the whole path. $1 to $9 stand for the groups of a regular expression
                                      that the path has matched.
                                    type: string
                                  replacePrefixMatch:
                                    nullable: true
                                    description: Replaces the matched prefix.
                                    type: string
                                  type:
                                    nullable: true
                                    description: The type, matching the field that is set. Optional.
                                    enum:
                                    - ReplaceFullPath
                                    - ReplacePrefixMatch
                                    type: string
                                type: object
                            type: object
                        type: object
                      maxItems: 16
                      minItems: 0
                      type: array
                    hedge:
                      nullable: true
                      x-kubernetes-preserve-unknown-fields: true
                      description: >-
                        Also sends a slow request to another endpoint and uses the first response.
                        Applies to requests that are safe to repeat (see retry.idempotent), with a body of at
                        most 64 KiB.
                      properties:
                        after:
                          nullable: true
                          description: >-
                            How long to wait for the first endpoint's response. A typical value is slightly
                            above the 95th percentile latency.
                          type: string
                        budget:
                          nullable: true
                          x-kubernetes-preserve-unknown-fields: true
                          description: >-
                            Limits the load added by hedged requests. The larger of the two allowances
                            applies.
                          properties:
                            minPerSecond:
                              nullable: true
                              description: >-
                                Extra attempts allowed per second, regardless of the request rate. Defaults to
                                1.
                              maximum: 10000
                              minimum: 0
                              type: integer
                            percent:
                              nullable: true
                              description: >-
                                Extra attempts allowed, as a percentage of the requests in the last ten
                                seconds. Defaults to 20.
                              maximum: 100
                              minimum: 0
                              type: number
                          type: object
                      required:
                      - after
                      type: object
                    matches:
                      nullable: true
                      description: >-
                        The rule applies to requests that match any entry, or to all requests if
                        omitted. At most 128 per route.
                      items:
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          headers:
                            nullable: true
                            description: Header conditions; all must match.
                            items:
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                name:
                                  nullable: true
                                  description: The name.
                                  type: string
                                type:
                                  nullable: true
                                  description: How the value is compared. Defaults to "Exact".
                                  enum:
                                  - Exact
                                  - RegularExpression
                                  - Present
                                  type: string
                                value:
                                  nullable: true
                                  description: The value or regular expression. Omit it for the type Present.
                                  type: string
                              required:
                              - name
                              type: object
                            maxItems: 16
                            minItems: 0
                            type: array
                          method:
                            nullable: true
                            description: The HTTP or gRPC method.
                            x-kubernetes-preserve-unknown-fields: true
                          path:
                            nullable: true
                            x-kubernetes-preserve-unknown-fields: true
                            description: The path.
                            properties:
                              type:
                                nullable: true
                                description: >-
                                  How the path is compared. A prefix matches whole segments. Defaults to
                                  "PathPrefix".
                                enum:
                                - Exact
                                - PathPrefix
                                - RegularExpression
                                type: string
                              value:
                                nullable: true
                                description: The path, prefix or regular expression. Defaults to "/".
                                type: string
                            type: object
                          queryParams:
                            nullable: true
                            description: Query parameter conditions; all must match.
                            items:
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                name:
                                  nullable: true
                                  description: The name.
                                  type: string
                                type:
                                  nullable: true
                                  description: How the value is compared. Defaults to "Exact".
                                  enum:
                                  - Exact
                                  - RegularExpression
                                  - Present
                                  type: string
                                value:
                                  nullable: true
                                  description: The value or regular expression. Omit it for the type Present.
                                  type: string
                              required:
                              - name
                              type: object
                            maxItems: 16
                            minItems: 0
                            type: array
                        type: object
                      maxItems: 64
                      minItems: 0
                      type: array
                    maxBodyBytes:
                      nullable: true
                      description: Requests with a larger body get 413.
                      minimum: 0
                      type: integer
                    name:
                      nullable: true
                      description: The rule's name in logs and metrics, unique in the route.
                      type: string
                    outlierDetection:
                      nullable: true
                      x-kubernetes-preserve-unknown-fields: true
                      description: >-
                        When failing endpoints of the backends are ejected. Rules with the same backend
                        share it.
                      properties:
                        consecutiveErrors:
                          nullable: true
                          description: The failures in a row that eject an endpoint.
                          maximum: 1000000
                          minimum: 1
                          type: integer
                        ejectionTime:
                          nullable: true
                          description: The time of the first ejection. It doubles up to balance.max-ejection-time.
                          type: string
                        maxEjectedPercent:
                          nullable: true
                          description: The largest share of ejected endpoints.
                          maximum: 100
                          minimum: 0
                          type: integer
                      type: object
                    rateLimit:
                      nullable: true
                      x-kubernetes-preserve-unknown-fields: true
                      description: Request rate limit. Excess requests get 429.
                      properties:
                        burst:
                          nullable: true
                          description: Maximum burst after an idle period. Defaults to one second of requests.
                          maximum: 1000000
                          minimum: 1
                          type: integer
                        per:
                          nullable: true
                          description: "Scope of the limit. sidecar: each calling sidecar limits its own requests. client: each endpoint's sidecar limits the requests of each identity, across all of its replicas. Defaults to \"sidecar\"."
                          enum:
                          - sidecar
                          - client
                          type: string
                        perAddress:
                          nullable: true
                          description: Whether an ingress counts each client address separately.
                          type: boolean
                        requestsPerSecond:
                          nullable: true
                          description: The sustained rate.
                          maximum: 1000000
                          minimum: 1
                          type: integer
                      required:
                      - requestsPerSecond
                      type: object
                    retry:
                      nullable: true
                      x-kubernetes-preserve-unknown-fields: true
                      description: Retry policy, for requests with a body of at most 64 KiB.
                      properties:
                        attempts:
                          nullable: true
                          description: Maximum number of retries after the first attempt. Defaults to 1.
                          maximum: 10
                          minimum: 1
                          type: integer
                        backoff:
                          nullable: true
                          description: >-
                            Maximum delay before the first retry; doubles with each retry. Defaults to
                            "25ms".
                          type: string
                        budget:
                          nullable: true
                          x-kubernetes-preserve-unknown-fields: true
                          description: Limits the load added by retries. The larger of the two allowances applies.
                          properties:
                            minPerSecond:
                              nullable: true
                              description: >-
                                Extra attempts allowed per second, regardless of the request rate. Defaults to
                                1.
                              maximum: 10000
                              minimum: 0
                              type: integer
                            percent:
                              nullable: true
                              description: >-
                                Extra attempts allowed, as a percentage of the requests in the last ten
                                seconds. Defaults to 20.
                              maximum: 100
                              minimum: 0
                              type: number
                          type: object
                        codes:
                          nullable: true
                          description: HTTP statuses that trigger a retry.
                          items:
                            maximum: 599
                            minimum: 400
                            type: integer
                          maxItems: 32
                          minItems: 0
                          type: array
                        grpcCodes:
                          nullable: true
                          description: >-
                            gRPC statuses that trigger a retry if the response contains only the status,
                            for example unavailable.
                          items:
                            type: string
                          maxItems: 16
                          minItems: 0
                          type: array
                        idempotent:
                          nullable: true
                          description: >-
                            Whether requests are safe to repeat regardless of their method. Defaults to
                            false.
                          type: boolean
                        maxBackoff:
                          nullable: true
                          description: Upper limit for the delay between retries. Defaults to "250ms".
                          type: string
                        "on":
                          nullable: true
                          description: >-
                            Failures that trigger a retry. Others are returned to the caller. Defaults to
                            ["connect-failure","refused","reset-before-response"].
                          items:
                            enum:
                            - connect-failure
                            - refused
                            - reset-before-response
                            - 5xx
                            - gateway-error
                            type: string
                          maxItems: 5
                          minItems: 0
                          type: array
                      type: object
                    sessionAffinity:
                      nullable: true
                      description: Requests with the same value of this key go to the same endpoint.
                      x-kubernetes-preserve-unknown-fields: true
                    sessionPersistence:
                      nullable: true
                      x-kubernetes-preserve-unknown-fields: true
                      description: >-
                        Keeps a client with its backend and endpoint, by a cookie or header that the
                        mesh sets.
                      properties:
                        absoluteTimeout:
                          nullable: true
                          description: The time after which a token is replaced.
                          type: string
                        cookieConfig:
                          nullable: true
                          x-kubernetes-preserve-unknown-fields: true
                          description: Settings of the cookie.
                          properties:
                            lifetimeType:
                              nullable: true
                              description: A browser keeps a Permanent cookie for absoluteTimeout. Defaults to "Session".
                              enum:
                              - Session
                              - Permanent
                              type: string
                          type: object
                        sessionName:
                          nullable: true
                          description: The name of the cookie or header. Defaults to one that is unique to the rule.
                          type: string
                        type:
                          nullable: true
                          description: What carries the token. Defaults to "Cookie".
                          enum:
                          - Cookie
                          - Header
                          type: string
                      type: object
                    tcpOverflow:
                      nullable: true
                      description: >-
                        Whether new TCP connections may go to other clusters while the near endpoints
                        are overloaded, as requests do. Only a rule that matches everything applies to
                        connections. Defaults to false.
                      type: boolean
                    timeouts:
                      nullable: true
                      x-kubernetes-preserve-unknown-fields: true
                      description: >-
                        Request timeouts. A shorter deadline from the caller takes precedence. 0s means
                        no limit.
                      properties:
                        backendRequest:
                          nullable: true
                          description: Timeout for each attempt, until the response starts.
                          type: string
                        backendResponse:
                          nullable: true
                          description: >-
                            Timeout for each attempt, until the response is complete. Equivalent to
                            backendRequest in an HTTPRoute.
                          type: string
                        request:
                          nullable: true
                          description: Timeout for the whole request, including all attempts.
                          type: string
                      type: object
                  type: object
                maxItems: 64
                minItems: 1
                type: array
            required:
            - parentRefs
            - rules
            type: object
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  - reason
                  - message
                  - lastTransitionTime
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: causeway/templates/definitions.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/part-of: causeway
  name: exports.causeway.mesh
spec:
  group: causeway.mesh
  names:
    categories:
    - causeway
    kind: Export
    listKind: ExportList
    plural: exports
    singular: export
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.to
      name: To
      type: string
    - jsonPath: .status.conditions[?(@.type=="Accepted")].status
      name: Accepted
      type: string
    - jsonPath: .status.conditions[?(@.type=="Programmed")].status
      name: Programmed
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1
    schema:
      openAPIV3Schema:
        description: >-
          Offers a service of this cluster to linked clusters. It has the same name as
          the service.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            x-kubernetes-preserve-unknown-fields: true
            properties:
              clusterSelector:
                nullable: true
                description: >-
                  Offers the service to the federation members with these labels, such as
                  env=prod,region!=eu, in addition to the clusters named in `to`.
                type: string
              to:
                nullable: true
                description: >-
                  The clusters to offer the service to, which need not be linked yet; ["*"] means
                  all current and future linked clusters. With a clusterSelector, the default does
                  not apply. Defaults to ["*"].
                items:
                  type: string
                maxItems: 1000
                minItems: 1
                type: array
            type: object
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  - reason
                  - message
                  - lastTransitionTime
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: causeway/templates/definitions.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/part-of: causeway
  name: links.causeway.mesh
spec:
  group: causeway.mesh
  names:
    categories:
    - causeway
    kind: Link
    listKind: LinkList
    plural: links
    singular: link
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Accepted")].status
      name: Accepted
      type: string
    - jsonPath: .status.conditions[?(@.type=="Programmed")].status
      name: Programmed
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1
    schema:
      openAPIV3Schema:
        description: >-
          A link for exchanging traffic and sharing services with another cluster. It has
          the same name as that cluster.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            properties:
              invitation:
                description: >-
                  The Secret with the output of `causeway link invite` from the other cluster. It
                  is used only to create the link.
                properties:
                  key:
                    description: The key that holds the invitation. Defaults to "invitation".
                    type: string
                  secretName:
                    description: A Secret in the namespace where Causeway is installed.
                    type: string
                required:
                - secretName
                type: object
              mergeNamespaces:
                description: >-
                  Namespaces in which the peer's services merge with local ones of the same name;
                  "*" means all, [] means none. Defaults to "*".
                x-kubernetes-preserve-unknown-fields: true
              paused:
                description: Whether the link is paused. A paused link shares no services. Defaults to false.
                type: boolean
              stale:
                description: "How the peer's services are treated while the link is stale: used only if no other cluster offers them (serve-last), the same until a timeout and then not used (ejectAfter), or not used at all (fence). Defaults to \"serve-last\"."
                x-kubernetes-preserve-unknown-fields: true
              transit:
                description: >-
                  Whether the peer may reach other clusters through this one, and this cluster
                  through the peer. Must be enabled at both ends of the link. Defaults to false.
                type: boolean
            type: object
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  - reason
                  - message
                  - lastTransitionTime
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: causeway/templates/definitions.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/part-of: causeway
  name: federations.causeway.mesh
spec:
  group: causeway.mesh
  names:
    categories:
    - causeway
    kind: Federation
    listKind: FederationList
    plural: federations
    singular: federation
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Accepted")].status
      name: Accepted
      type: string
    - jsonPath: .status.conditions[?(@.type=="Programmed")].status
      name: Programmed
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1
    schema:
      openAPIV3Schema:
        description: >-
          This cluster's membership in a federation, whose members all link with each
          other. It has the same name as the federation.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            properties:
              create:
                description: >-
                  Whether this cluster creates the federation. Set it in one cluster only. It is
                  ignored once the cluster is a member. Defaults to false.
                type: boolean
              existingExports:
                description: >-
                  Whether the exports from before the membership reach the members (share) or
                  only pairwise links (hold). Required if any could become visible. Changing share to
                  hold has no effect.
                enum:
                - share
                - hold
                type: string
              invitation:
                description: >-
                  The Secret with the output of `causeway federation invite`. It is used only to
                  join.
                properties:
                  key:
                    description: The key that holds the invitation. Defaults to "invitation".
                    type: string
                  secretName:
                    description: A Secret in the namespace where Causeway is installed.
                    type: string
                required:
                - secretName
                type: object
              labels:
                additionalProperties:
                  type: string
                description: >-
                  The labels that this cluster starts with. An invitation must allow their keys.
                  Afterwards, only `causeway federation label` in an admitter changes them.
                type: object
              mergeNamespaces:
                description: >-
                  Namespaces in which members' services merge with local ones of the same name;
                  "*" means all. Defaults to [].
                x-kubernetes-preserve-unknown-fields: true
              refuse:
                description: Current or future members that this cluster does not link with. Defaults to [].
                items:
                  type: string
                type: array
            type: object
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  - reason
                  - message
                  - lastTransitionTime
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: causeway/templates/definitions.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/part-of: causeway
  name: attestors.causeway.mesh
spec:
  group: causeway.mesh
  names:
    categories:
    - causeway
    kind: Attestor
    listKind: AttestorList
    plural: attestors
    singular: attestor
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Accepted")].status
      name: Accepted
      type: string
    - jsonPath: .status.conditions[?(@.type=="Programmed")].status
      name: Programmed
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1
    schema:
      openAPIV3Schema:
        description: >-
          A platform that attests workloads so that they can join without a token
          (causeway sidecar --join-with), and the services they may serve.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            x-kubernetes-preserve-unknown-fields: true
            properties:
              allow:
                nullable: true
                description: >-
                  Which workloads may join. Required for cloud instances. If omitted for
                  Kubernetes, every service account may join and serve any service in its own namespace.
                items:
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    account:
                      nullable: true
                      description: "aws: the account number. Required."
                      type: string
                    compartment:
                      nullable: true
                      description: "oci: the compartment OCID. Subcompartments are not included."
                      type: string
                    identity:
                      nullable: true
                      description: "Clouds: the identity given to the instances. The first entry that matches an instance and its services applies."
                      type: string
                    instance:
                      nullable: true
                      description: "oci: the instance OCID. aws: the instance ID. gcp and azure: the instance name."
                      type: string
                    managedIdentity:
                      nullable: true
                      description: "azure: the name of the user-assigned identity that the token belongs to."
                      type: string
                    namespace:
                      nullable: true
                      description: "Kubernetes: the namespace, which is also the namespace of their identity."
                      type: string
                    project:
                      nullable: true
                      description: "gcp: the project ID. Required."
                      type: string
                    region:
                      nullable: true
                      description: "aws: the region."
                      type: string
                    resourceGroup:
                      nullable: true
                      description: "azure: the resource group."
                      type: string
                    serviceAccount:
                      nullable: true
                      description: "Kubernetes: the service account; defaults to all in the namespace. gcp: the email address of the instance's service account."
                      type: string
                    services:
                      nullable: true
                      description: >-
                        The services they may serve, in any namespace. Defaults to all services in
                        their own namespace.
                      items:
                        type: string
                      maxItems: 64
                      minItems: 0
                      type: array
                    subscription:
                      nullable: true
                      description: "azure: the subscription ID. Required."
                      type: string
                    tenancy:
                      nullable: true
                      description: "oci: the tenancy OCID. Required."
                      type: string
                    zone:
                      nullable: true
                      description: "gcp: the zone."
                      type: string
                  type: object
                maxItems: 256
                minItems: 1
                type: array
              aws:
                nullable: true
                x-kubernetes-preserve-unknown-fields: true
                description: Amazon Web Services, using signed instance identity documents.
                properties:
                  certificates:
                    nullable: true
                    description: >-
                      The regions' certificates for the base64-encoded signature (RSA), in PEM, as
                      listed in the AWS documentation.
                    type: string
                  maxAge:
                    nullable: true
                    description: >-
                      How long after launch an instance may join, such as 1h. If omitted there is no
                      limit, because identity documents never expire.
                    type: string
                required:
                - certificates
                type: object
              azure:
                nullable: true
                x-kubernetes-preserve-unknown-fields: true
                description: Azure, using the managed identity tokens of virtual machines.
                properties:
                  audience:
                    nullable: true
                    description: "The token audience. Kubernetes: as set in the pods' projected volumes; use a different one for each mesh cluster that trusts the same issuer. Clouds: as passed to sidecars with --join-with PLATFORM:AUDIENCE; for azure, the URI of an application in the tenant. Defaults to \"api://causeway\"."
                    type: string
                  certificateAuthority:
                    nullable: true
                    description: >-
                      The CA that verifies the key server, in PEM. Defaults to the system roots of
                      the gateway hosts.
                    type: string
                  issuer:
                    nullable: true
                    description: "The exact issuer. Kubernetes: as shown by kubectl get --raw /.well-known/openid-configuration. azure: `https://sts.windows.net/TENANT/`, where TENANT is the tenant ID."
                    type: string
                  jwks:
                    nullable: true
                    description: >-
                      The token signing keys; for Kubernetes, the output of kubectl get --raw
                      /openid/v1/jwks. Issuers rotate their keys, so prefer jwksUri or omit both.
                    x-kubernetes-preserve-unknown-fields: true
                  jwksUri:
                    nullable: true
                    description: >-
                      URL of the published keys, for example `https://HOST/openid/v1/jwks`. If this
                      and jwks are omitted, the URL is discovered from the issuer.
                    type: string
                required:
                - issuer
                type: object
              gcp:
                nullable: true
                x-kubernetes-preserve-unknown-fields: true
                description: Google Cloud, using instance identity tokens.
                properties:
                  audience:
                    nullable: true
                    description: "The token audience. Kubernetes: as set in the pods' projected volumes; use a different one for each mesh cluster that trusts the same issuer. Clouds: as passed to sidecars with --join-with PLATFORM:AUDIENCE; for azure, the URI of an application in the tenant. Defaults to \"causeway\"."
                    type: string
                  certificateAuthority:
                    nullable: true
                    description: >-
                      The CA that verifies the key server, in PEM. Defaults to the system roots of
                      the gateway hosts.
                    type: string
                  issuer:
                    nullable: true
                    description: "The exact issuer. Kubernetes: as shown by kubectl get --raw /.well-known/openid-configuration. azure: `https://sts.windows.net/TENANT/`, where TENANT is the tenant ID. Defaults to \"https://accounts.google.com\"."
                    type: string
                  jwks:
                    nullable: true
                    description: >-
                      The token signing keys; for Kubernetes, the output of kubectl get --raw
                      /openid/v1/jwks. Issuers rotate their keys, so prefer jwksUri or omit both.
                    x-kubernetes-preserve-unknown-fields: true
                  jwksUri:
                    nullable: true
                    description: >-
                      URL of the published keys, for example `https://HOST/openid/v1/jwks`. If this
                      and jwks are omitted, the URL is discovered from the issuer.
                    type: string
                type: object
              kubernetes:
                nullable: true
                x-kubernetes-preserve-unknown-fields: true
                description: A Kubernetes cluster, whose service account tokens are verified with its keys.
                properties:
                  audience:
                    nullable: true
                    description: "The token audience. Kubernetes: as set in the pods' projected volumes; use a different one for each mesh cluster that trusts the same issuer. Clouds: as passed to sidecars with --join-with PLATFORM:AUDIENCE; for azure, the URI of an application in the tenant. Defaults to \"causeway\"."
                    type: string
                  certificateAuthority:
                    nullable: true
                    description: >-
                      The CA that verifies the key server, in PEM. Defaults to the system roots of
                      the gateway hosts.
                    type: string
                  issuer:
                    nullable: true
                    description: "The exact issuer. Kubernetes: as shown by kubectl get --raw /.well-known/openid-configuration. azure: `https://sts.windows.net/TENANT/`, where TENANT is the tenant ID."
                    type: string
                  jwks:
                    nullable: true
                    description: >-
                      The token signing keys; for Kubernetes, the output of kubectl get --raw
                      /openid/v1/jwks. Issuers rotate their keys, so prefer jwksUri or omit both.
                    x-kubernetes-preserve-unknown-fields: true
                  jwksUri:
                    nullable: true
                    description: >-
                      URL of the published keys, for example `https://HOST/openid/v1/jwks`. If this
                      and jwks are omitted, the URL is discovered from the issuer.
                    type: string
                required:
                - issuer
                type: object
              oci:
                nullable: true
                x-kubernetes-preserve-unknown-fields: true
                description: Oracle Cloud Infrastructure, using instance certificates.
                properties:
                  certificateAuthority:
                    nullable: true
                    description: >-
                      The regions' root certificates, in PEM, from
                      `https://auth.REGION.oraclecloud.com/v1/instancePrincipalRootCACertificates`.
                    type: string
                required:
                - certificateAuthority
                type: object
            type: object
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  - reason
                  - message
                  - lastTransitionTime
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: causeway/templates/definitions.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/part-of: causeway
  name: egresspolicies.causeway.mesh
spec:
  group: causeway.mesh
  names:
    categories:
    - causeway
    kind: EgressPolicy
    listKind: EgressPolicyList
    plural: egresspolicies
    singular: egresspolicy
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Accepted")].status
      name: Accepted
      type: string
    - jsonPath: .status.conditions[?(@.type=="Programmed")].status
      name: Programmed
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1
    schema:
      openAPIV3Schema:
        description: Lists what the workloads of its namespace may connect to outside the mesh.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            x-kubernetes-preserve-unknown-fields: true
            properties:
              allNamespaces:
                nullable: true
                description: >-
                  Makes it apply in every namespace of the cluster. On Kubernetes, such a policy
                  must be in Causeway's own namespace. Defaults to false.
                type: boolean
              allow:
                nullable: true
                description: >-
                  The allowed destinations. The policies of a workload add up, and other TCP
                  connections that leave the mesh are refused. Defaults to [].
                items:
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    cidrs:
                      nullable: true
                      description: These networks, under any name.
                      items:
                        type: string
                      maxItems: 256
                      minItems: 1
                      type: array
                    hosts:
                      nullable: true
                      description: >-
                        The addresses that DNS returns for these names; *.a.b matches all subdomains of
                        a.b.
                      items:
                        type: string
                      maxItems: 256
                      minItems: 1
                      type: array
                    ports:
                      nullable: true
                      description: Their TCP ports. Defaults to all.
                      items:
                        maximum: 65535
                        minimum: 1
                        type: integer
                      maxItems: 64
                      minItems: 1
                      type: array
                    via:
                      nullable: true
                      description: >-
                        Sends the connections to the same port of this service, which exit proxies
                        serve.
                      type: string
                  type: object
                maxItems: 256
                minItems: 0
                type: array
              mode:
                nullable: true
                description: >-
                  With dry-run, connections are only reported, by `causeway egress list`.
                  Defaults to "enforce".
                enum:
                - enforce
                - dry-run
                type: string
              namespaces:
                nullable: true
                x-kubernetes-preserve-unknown-fields: true
                description: Limits a platform policy to the workloads of some namespaces.
                properties:
                  exclude:
                    nullable: true
                    description: Leaves out these.
                    items:
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                  include:
                    nullable: true
                    description: Their names, each with at most one * wildcard.
                    items:
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                required:
                - include
                type: object
              serviceAccounts:
                nullable: true
                description: >-
                  The workloads that it restricts, in the policy's namespace. Defaults to all of
                  them.
                items:
                  type: string
                maxItems: 64
                minItems: 1
                type: array
              tier:
                nullable: true
                description: >-
                  A connection must be allowed by each tier that has a policy for the workload,
                  so namespaces can only narrow the platform's list. The platform tier needs
                  allNamespaces.
                enum:
                - namespace
                - platform
                type: string
            type: object
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  - reason
                  - message
                  - lastTransitionTime
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}


---
# Source: causeway/templates/multicluster.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: serviceexports.multicluster.x-k8s.io
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
  annotations:
    api-approved.kubernetes.io: https://github.com/kubernetes/enhancements/pull/1748
    helm.sh/resource-policy: keep
spec:
  group: multicluster.x-k8s.io
  scope: Namespaced
  names:
    kind: ServiceExport
    listKind: ServiceExportList
    plural: serviceexports
    singular: serviceexport
    shortNames: [svcex]
  versions:
    - name: v1alpha1
      served: true
      storage: false
      subresources: { status: {} }
      additionalPrinterColumns:
        - { name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status' }
        - name: Conflict
          type: string
          jsonPath: '.status.conditions[?(@.type=="Conflict")].status'
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          description: Exports the Service of the same name to all clusters of the cluster set.
          type: object
          properties:
            apiVersion: { type: string }
            kind: { type: string }
            metadata: { type: object }
            spec:
              type: object
              properties:
                exportedLabels:
                  type: object
                  additionalProperties: { type: string }
                  description: Labels of the ServiceImport in each cluster.
                exportedAnnotations:
                  type: object
                  additionalProperties: { type: string }
                  description: Annotations of the ServiceImport in each cluster.
            status:
              type: object
              properties:
                conditions:
                  
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, message, lastTransitionTime]
                    properties:
                      type: { type: string }
                      status: { type: string, enum: ["True", "False", Unknown] }
                      reason: { type: string }
                      message: { type: string }
                      lastTransitionTime: { type: string, format: date-time }
                      observedGeneration: { type: integer, format: int64 }
    - name: v1beta1
      served: true
      storage: true
      subresources: { status: {} }
      additionalPrinterColumns:
        - { name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status' }
        - name: Conflict
          type: string
          jsonPath: '.status.conditions[?(@.type=="Conflict")].status'
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          description: Exports the Service of the same name to all clusters of the cluster set.
          type: object
          properties:
            apiVersion: { type: string }
            kind: { type: string }
            metadata: { type: object }
            spec:
              type: object
              properties:
                exportedLabels:
                  type: object
                  additionalProperties: { type: string }
                  description: Labels of the ServiceImport in each cluster.
                exportedAnnotations:
                  type: object
                  additionalProperties: { type: string }
                  description: Annotations of the ServiceImport in each cluster.
            status:
              type: object
              properties:
                conditions:
                  
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, message, lastTransitionTime]
                    properties:
                      type: { type: string }
                      status: { type: string, enum: ["True", "False", Unknown] }
                      reason: { type: string }
                      message: { type: string }
                      lastTransitionTime: { type: string, format: date-time }
                      observedGeneration: { type: integer, format: int64 }
---
# Source: causeway/templates/multicluster.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: serviceimports.multicluster.x-k8s.io
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
  annotations:
    api-approved.kubernetes.io: https://github.com/kubernetes/enhancements/pull/1748
    helm.sh/resource-policy: keep
spec:
  group: multicluster.x-k8s.io
  scope: Namespaced
  names:
    kind: ServiceImport
    listKind: ServiceImportList
    plural: serviceimports
    singular: serviceimport
    shortNames: [svcim]
  versions:
    - name: v1alpha1
      served: true
      storage: false
      subresources: { status: {} }
      additionalPrinterColumns:
        - { name: Type, type: string, jsonPath: .spec.type }
        - { name: IP, type: string, jsonPath: .spec.ips }
        - { name: Clusters, type: string, jsonPath: '.status.clusters[*].cluster' }
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          description: A service of the cluster set. Created by the controller.
          type: object
          properties:
            apiVersion: { type: string }
            kind: { type: string }
            metadata: { type: object }
            spec:
              type: object
              required: [type, ports]
              properties:
                type: { type: string, enum: [ClusterSetIP, Headless] }
                ips: { type: array, maxItems: 2, items: { type: string } }
                ipFamilies: { type: array, maxItems: 2, items: { type: string } }
                ports:
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: object
                    required: [port]
                    properties:
                      name: { type: string }
                      protocol: { type: string }
                      appProtocol: { type: string }
                      port: { type: integer, format: int32 }
                sessionAffinity: { type: string }
                sessionAffinityConfig: { type: object, x-kubernetes-preserve-unknown-fields: true }
                internalTrafficPolicy: { type: string }
                trafficDistribution: { type: string }
            status:
              type: object
              properties:
                endpointSliceObjects: { type: string, enum: [Present, Absent] }
                clusters:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [cluster]
                  items:
                    type: object
                    required: [cluster]
                    properties: { cluster: { type: string } }
                conditions:
                  
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, message, lastTransitionTime]
                    properties:
                      type: { type: string }
                      status: { type: string, enum: ["True", "False", Unknown] }
                      reason: { type: string }
                      message: { type: string }
                      lastTransitionTime: { type: string, format: date-time }
                      observedGeneration: { type: integer, format: int64 }
    - name: v1beta1
      served: true
      storage: true
      subresources: { status: {} }
      additionalPrinterColumns:
        - { name: Type, type: string, jsonPath: .spec.type }
        - { name: IP, type: string, jsonPath: .spec.ips }
        - { name: Clusters, type: string, jsonPath: '.status.clusters[*].cluster' }
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          description: A service of the cluster set. Created by the controller.
          type: object
          properties:
            apiVersion: { type: string }
            kind: { type: string }
            metadata: { type: object }
            spec:
              type: object
              required: [type, ports]
              properties:
                type: { type: string, enum: [ClusterSetIP, Headless] }
                ips: { type: array, maxItems: 2, items: { type: string } }
                ipFamilies: { type: array, maxItems: 2, items: { type: string } }
                ports:
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: object
                    required: [port]
                    properties:
                      name: { type: string }
                      protocol: { type: string }
                      appProtocol: { type: string }
                      port: { type: integer, format: int32 }
                sessionAffinity: { type: string }
                sessionAffinityConfig: { type: object, x-kubernetes-preserve-unknown-fields: true }
                internalTrafficPolicy: { type: string }
                trafficDistribution: { type: string }
            status:
              type: object
              properties:
                endpointSliceObjects: { type: string, enum: [Present, Absent] }
                clusters:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [cluster]
                  items:
                    type: object
                    required: [cluster]
                    properties: { cluster: { type: string } }
                conditions:
                  
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, message, lastTransitionTime]
                    properties:
                      type: { type: string }
                      status: { type: string, enum: ["True", "False", Unknown] }
                      reason: { type: string }
                      message: { type: string }
                      lastTransitionTime: { type: string, format: date-time }
                      observedGeneration: { type: integer, format: int64 }

---
# Source: causeway/templates/access.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: causeway-causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
rules:
  - { apiGroups: [""], resources: [services, pods, namespaces, nodes], verbs: [get, list, watch] }
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch] }
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies, servicecidrs]
    verbs: [list, watch]
  - { apiGroups: [multicluster.x-k8s.io], resources: [serviceexports], verbs: [get, list, watch] }
  - { apiGroups: [multicluster.x-k8s.io], resources: [serviceexports/status], verbs: [patch] }
  # Imported services for pods without sidecars.
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceimports]
    verbs: [get, list, watch, create, patch, delete]
  - { apiGroups: [multicluster.x-k8s.io], resources: [serviceimports/status], verbs: [patch] }
  - { apiGroups: [""], resources: [services], verbs: [create, patch, delete] }
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [create, patch, delete, deletecollection]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles]
    resourceNames: [causeway-causeway-system]
    verbs: [get]
  - apiGroups: [causeway.mesh]
    resources: [accesspolicies, routes, exports, links, federations, attestors, egresspolicies]
    verbs: [get, list, watch]
  - apiGroups: [causeway.mesh]
    resources:
      - accesspolicies/status
      - routes/status
      - exports/status
      - links/status
      - federations/status
      - attestors/status
      - egresspolicies/status
    verbs: [patch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes, grpcroutes]
    verbs: [get, list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes/status, grpcroutes/status]
    verbs: [patch]
  - { apiGroups: [""], resources: [events], verbs: [create] }
  # Replaces pods that the webhook missed, and gateways that share a node.
  - { apiGroups: [""], resources: [pods/eviction], verbs: [create] }
  - { apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create] }
  - { apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create] }
  # The ports of admission webhooks are not captured.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    verbs: [list, watch]
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    resourceNames: [causeway-causeway-system]
    verbs: [get, patch]
  - { nonResourceURLs: [/openid/v1/jwks, /.well-known/openid-configuration], verbs: [get] }
---
# Source: causeway/templates/access.yaml
# Extends the view, edit and admin roles to the mesh objects of a namespace. Links and attestors are
# cluster-scoped, so they are not included.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: causeway-causeway-system-view
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [causeway.mesh]
    resources: [accesspolicies, routes, exports, egresspolicies]
    verbs: [get, list, watch]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports, serviceimports]
    verbs: [get, list, watch]
---
# Source: causeway/templates/access.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: causeway-causeway-system-edit
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [causeway.mesh]
    resources: [accesspolicies, routes, exports, egresspolicies]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports]
    verbs: [create, update, patch, delete, deletecollection]

---
# Source: causeway/templates/access.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: causeway-causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: causeway-causeway-system }
subjects:
  - { kind: ServiceAccount, name: causeway-gateway, namespace: causeway-system }
---
# Source: causeway/templates/access.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: causeway-gateway
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      - causeway-webhook
      - causeway-state
      - causeway-viewer
      - causeway-operator
      - causeway-admin
      # The parts of a registry backup that exceeds one Secret.
      - causeway-state-a0
      - causeway-state-b0
      - causeway-state-a1
      - causeway-state-b1
      - causeway-state-a2
      - causeway-state-b2
      - causeway-state-a3
      - causeway-state-b3
      - causeway-state-a4
      - causeway-state-b4
      - causeway-state-a5
      - causeway-state-b5
      - causeway-state-a6
      - causeway-state-b6
      - causeway-state-a7
      - causeway-state-b7
      - causeway-state-a8
      - causeway-state-b8
      - causeway-state-a9
      - causeway-state-b9
      - causeway-state-a10
      - causeway-state-b10
      - causeway-state-a11
      - causeway-state-b11
      - causeway-state-a12
      - causeway-state-b12
      - causeway-state-a13
      - causeway-state-b13
      - causeway-state-a14
      - causeway-state-b14
      - causeway-state-a15
      - causeway-state-b15
      - causeway-state-a16
      - causeway-state-b16
      - causeway-state-a17
      - causeway-state-b17
      - causeway-state-a18
      - causeway-state-b18
      - causeway-state-a19
      - causeway-state-b19
      - causeway-state-a20
      - causeway-state-b20
      - causeway-state-a21
      - causeway-state-b21
      - causeway-state-a22
      - causeway-state-b22
      - causeway-state-a23
      - causeway-state-b23
      - causeway-state-a24
      - causeway-state-b24
      - causeway-state-a25
      - causeway-state-b25
      - causeway-state-a26
      - causeway-state-b26
      - causeway-state-a27
      - causeway-state-b27
      - causeway-state-a28
      - causeway-state-b28
      - causeway-state-a29
      - causeway-state-b29
      - causeway-state-a30
      - causeway-state-b30
      - causeway-state-a31
      - causeway-state-b31
      - causeway-state-a32
      - causeway-state-b32
      - causeway-state-a33
      - causeway-state-b33
      - causeway-state-a34
      - causeway-state-b34
      - causeway-state-a35
      - causeway-state-b35
      - causeway-state-a36
      - causeway-state-b36
      - causeway-state-a37
      - causeway-state-b37
      - causeway-state-a38
      - causeway-state-b38
      - causeway-state-a39
      - causeway-state-b39
      - causeway-state-a40
      - causeway-state-b40
      - causeway-state-a41
      - causeway-state-b41
      - causeway-state-a42
      - causeway-state-b42
      - causeway-state-a43
      - causeway-state-b43
      - causeway-state-a44
      - causeway-state-b44
      - causeway-state-a45
      - causeway-state-b45
      - causeway-state-a46
      - causeway-state-b46
      - causeway-state-a47
      - causeway-state-b47
      - causeway-state-a48
      - causeway-state-b48
      - causeway-state-a49
      - causeway-state-b49
      - causeway-state-a50
      - causeway-state-b50
      - causeway-state-a51
      - causeway-state-b51
      - causeway-state-a52
      - causeway-state-b52
      - causeway-state-a53
      - causeway-state-b53
      - causeway-state-a54
      - causeway-state-b54
      - causeway-state-a55
      - causeway-state-b55
      - causeway-state-a56
      - causeway-state-b56
      - causeway-state-a57
      - causeway-state-b57
      - causeway-state-a58
      - causeway-state-b58
      - causeway-state-a59
      - causeway-state-b59
      - causeway-state-a60
      - causeway-state-b60
      - causeway-state-a61
      - causeway-state-b61
      - causeway-state-a62
      - causeway-state-b62
      - causeway-state-a63
      - causeway-state-b63
    verbs: [update]
  # A Link refers to a Secret in this namespace that holds its invitation.
  - { apiGroups: [""], resources: [secrets], verbs: [get] }
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [causeway-documents, causeway-pin, causeway-services]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [serviceaccounts]
    resourceNames: [causeway-gateway]
    verbs: [get]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [causeway-controller]
    verbs: [get, update]
  # RBAC cannot restrict create by name.
  - { apiGroups: [""], resources: [secrets, configmaps], verbs: [create] }
  - { apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create] }
---
# Source: causeway/templates/access.yaml
# For users: this role allows `causeway --kube-context` as viewer.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: causeway-viewer
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
rules:
  - { apiGroups: [""], resources: [secrets], resourceNames: [causeway-viewer], verbs: [get] }
  - { apiGroups: [""], resources: [configmaps], resourceNames: [causeway-pin], verbs: [get] }
  - { apiGroups: [""], resources: [pods], verbs: [get, list] }
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get, list] }
  # Only gateway pods, because an agent's ports are those of its node. kubectl needs get for
  # WebSockets and create for SPDY.
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames:
      - causeway-gateway-0
      - causeway-gateway-1
      - causeway-gateway-2
    verbs: [get, create]
---
# Source: causeway/templates/access.yaml
# For users: this role allows `causeway --kube-context` as operator.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: causeway-operator
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
rules:
  - { apiGroups: [""], resources: [secrets], resourceNames: [causeway-operator], verbs: [get] }
  - { apiGroups: [""], resources: [configmaps], resourceNames: [causeway-pin], verbs: [get] }
  - { apiGroups: [""], resources: [pods], verbs: [get, list] }
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get, list] }
  # Only gateway pods, because an agent's ports are those of its node. kubectl needs get for
  # WebSockets and create for SPDY.
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames:
      - causeway-gateway-0
      - causeway-gateway-1
      - causeway-gateway-2
    verbs: [get, create]
---
# Source: causeway/templates/access.yaml
# For users: this role allows `causeway --kube-context` as admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: causeway-admin
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
rules:
  - { apiGroups: [""], resources: [secrets], resourceNames: [causeway-admin], verbs: [get] }
  - { apiGroups: [""], resources: [configmaps], resourceNames: [causeway-pin], verbs: [get] }
  - { apiGroups: [""], resources: [pods], verbs: [get, list] }
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get, list] }
  # Only gateway pods, because an agent's ports are those of its node. kubectl needs get for
  # WebSockets and create for SPDY.
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames:
      - causeway-gateway-0
      - causeway-gateway-1
      - causeway-gateway-2
    verbs: [get, create]
---
# Source: causeway/templates/team-access.yaml
# This only lets the CLI reach the controllers. They issue a credential for a namespace in exchange
# for a token of one of its service accounts.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: causeway-team
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
rules:
  - { apiGroups: [""], resources: [services], verbs: [list] }
  - apiGroups: [""]
    resources: [services/proxy]
    resourceNames: ["https:causeway-controller:443"]
    verbs: [get]
---
# Source: causeway/templates/access.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: causeway-gateway
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: causeway-gateway }
subjects:
  - { kind: ServiceAccount, name: causeway-gateway, namespace: causeway-system }
---
# Source: causeway/templates/team-access.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: causeway-team
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: causeway-team }
subjects:
  - { apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:authenticated" }

---
# Source: causeway/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: causeway-gateway
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  clusterIP: None
  # Gateways must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: causeway-gateway
  ports:
    - { name: overlay, port: 7443, protocol: UDP }
---
# Source: causeway/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: causeway-controller
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  # Sidecars recognize Service addresses by the addresses of this one.
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: causeway-gateway
  ports:
    - { name: https, port: 443, targetPort: webhook }
---
# Source: causeway/templates/services.yaml
# DNS for pods without sidecars. The cluster DNS forwards clusterset.local here.
apiVersion: v1
kind: Service
metadata:
  name: causeway-dns
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: causeway-gateway
  ports:
    - { name: dns, port: 53, targetPort: 7453, protocol: UDP }
    - { name: dns-tcp, port: 53, targetPort: 7453, protocol: TCP }
---
# Source: causeway/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  # Named after the pod that it selects.
  name: causeway-gateway-0
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  type: NodePort
  externalTrafficPolicy: Local
  ipFamilyPolicy: PreferDualStack
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: causeway-gateway-0
  ports:
    - name: overlay
      port: 7443
      targetPort: 7443
      protocol: UDP
---
# Source: causeway/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  # Named after the pod that it selects.
  name: causeway-gateway-1
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  type: NodePort
  externalTrafficPolicy: Local
  ipFamilyPolicy: PreferDualStack
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: causeway-gateway-1
  ports:
    - name: overlay
      port: 7443
      targetPort: 7443
      protocol: UDP
---
# Source: causeway/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  # Named after the pod that it selects.
  name: causeway-gateway-2
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  type: NodePort
  externalTrafficPolicy: Local
  ipFamilyPolicy: PreferDualStack
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: causeway-gateway-2
  ports:
    - name: overlay
      port: 7443
      targetPort: 7443
      protocol: UDP

---
# Source: causeway/templates/agent.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: causeway-agent
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: causeway-agent
  updateStrategy: { rollingUpdate: { maxUnavailable: 10% } }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: causeway-agent
        app.kubernetes.io/component: agent
        app.kubernetes.io/part-of: causeway
        app.kubernetes.io/instance: causeway
        app.kubernetes.io/version: "0.3.0"
        helm.sh/chart: causeway-0.3.0
    spec:
      automountServiceAccountToken: false
      # The agent enters the network namespaces of this node's pods.
      hostNetwork: true
      hostPID: true
      containers:
        - name: agent
          image: "MY-REGISTRY/causeway-image:0.3.0"
          imagePullPolicy: IfNotPresent
          command: [/usr/bin/causeway-controller, agent]
          args:
            - "--log=info"
            - --log-format=text
          env:
            - { name: HOST_IP, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
          ports: [{ name: capture, containerPort: 7449, hostPort: 7449 }]
          readinessProbe: { tcpSocket: { port: capture }, periodSeconds: 5, timeoutSeconds: 5 }
          securityContext: { privileged: true, runAsUser: 0, readOnlyRootFilesystem: true }
          resources:
            limits:
              memory: 64Mi
            requests:
              cpu: 5m
              memory: 16Mi
      priorityClassName: system-node-critical
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists

---
# Source: causeway/templates/proxy.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: causeway-proxy
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: causeway-proxy
  template:
    metadata:
      labels:
        # Identifies proxies to the controller.
        causeway.mesh/sidecar: proxy
        app.kubernetes.io/name: causeway-proxy
        app.kubernetes.io/component: proxy
        app.kubernetes.io/part-of: causeway
        app.kubernetes.io/instance: causeway
        app.kubernetes.io/version: "0.3.0"
        helm.sh/chart: causeway-0.3.0
    spec:
      serviceAccountName: causeway-proxy
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: proxy
          args:
            - sidecar
            - --join-with=kubernetes
            - --state-dir=/var/lib/causeway/state
            - --instance=$(POD_UID)
            - "--telemetry=[::]:7446"
            - "--overlay=[::]:7448"
          env:
            - { name: POD_UID, valueFrom: { fieldRef: { fieldPath: metadata.uid } } }
            - { name: HOST_IP, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
            # Written by the controller.
            - name: CAUSEWAY_PIN
              valueFrom: { configMapKeyRef: { name: causeway-pin, key: pin } }
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 10m
              memory: 32Mi
          image: "MY-REGISTRY/causeway-image:0.3.0"
          imagePullPolicy: IfNotPresent
          ports: [{ name: metrics, containerPort: 7446 }]
          # Clients without sidecars are routed here until all nodes learn that this pod is stopping.
          lifecycle:
            preStop:
              exec: { command: [/usr/bin/causeway-controller, pause, --seconds=5] }
          readinessProbe:
            httpGet: { path: /ready, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /live, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: token, mountPath: /var/run/secrets/tokens, readOnly: true }
            - { name: state, mountPath: /var/lib/causeway }
      volumes:
        - name: token
          projected:
            sources:
              - serviceAccountToken: { path: causeway, audience: causeway, expirationSeconds: 3600 }
        - name: state
          emptyDir: { medium: Memory, sizeLimit: 64Mi }
      nodeSelector:
        kubernetes.io/os: linux
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: causeway-proxy
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: causeway-proxy
---
# Source: causeway/templates/gateways.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: causeway-gateway
  namespace: causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
spec:
  serviceName: causeway-gateway
  replicas: 3
  # A new replica needs any working gateway, not all of its predecessors.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: causeway-gateway
  template:
    metadata:
      labels:
        app.kubernetes.io/name: causeway-gateway
        app.kubernetes.io/component: gateway
        app.kubernetes.io/part-of: causeway
        app.kubernetes.io/instance: causeway
        app.kubernetes.io/version: "0.3.0"
        helm.sh/chart: causeway-0.3.0
      annotations:
        kubectl.kubernetes.io/default-container: gateway
    spec:
      serviceAccountName: causeway-gateway
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 35
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      initContainers:
        # Decides whether the gateway joins the cluster, creates it or resumes.
        - name: prepare
          image: "MY-REGISTRY/causeway-image:0.3.0"
          imagePullPolicy: IfNotPresent
          command: [/usr/bin/causeway-controller, prepare]
          args:
            - "--prefix=causeway"
            - "--exposure=node-port"
            - "--host-port=7443"
            - "--log=info"
            - "--log-format=text"
            - --data-dir=/var/lib/causeway/data
            - --run-dir=/run/causeway
            - --token-file=/var/run/secrets/causeway/token
            - "--region=MY-REGION"
          env: &podInfo
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: POD_IPS, valueFrom: { fieldRef: { fieldPath: status.podIPs } } }
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
          securityContext: &confined
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 10m
              memory: 64Mi
          volumeMounts:
            - { name: run, mountPath: /run/causeway }
            - { name: data, mountPath: /var/lib/causeway }
            - name: kubernetes
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
            - { name: join, mountPath: /var/run/secrets/causeway, readOnly: true }
      containers:
        - name: gateway
          image: "MY-REGISTRY/causeway-image:0.3.0"
          imagePullPolicy: IfNotPresent
          args:
            - gateway
            - --config=/run/causeway/gateway.toml
            - "--cluster=MY-CLUSTER"
            - --data-dir=/var/lib/causeway/data
            # Loopback only: operators connect with a port forward.
            - --admin=127.0.0.1:7444
            - --context=local
            - --defaults=0.3
            - "--log=info"
            - --log-format=text
          env:
            - { name: CAUSEWAY_CONTEXT_DIR, value: /run/causeway/contexts }
            - { name: HOST_IP, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
          ports:
            - name: overlay
              containerPort: 7443
              protocol: UDP
            - { name: metrics, containerPort: 7445 }
          # The API server calls this pod's webhook until it learns that the pod is stopping.
          lifecycle: &pause
            preStop: { exec: { command: [/usr/bin/causeway-controller, pause, --seconds=5] } }
          startupProbe:
            httpGet: { path: /ready, port: metrics }
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 120
          readinessProbe:
            httpGet: { path: /ready, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /live, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext: *confined
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 64Mi
          volumeMounts:
            - { name: run, mountPath: /run/causeway }
            - { name: data, mountPath: /var/lib/causeway }
        - name: controller
          image: "MY-REGISTRY/causeway-image:0.3.0"
          imagePullPolicy: IfNotPresent
          command: [/usr/bin/causeway-controller, run]
          args:
            - "--prefix=causeway"
            - "--exposure=node-port"
            - "--host-port=7443"
            - "--log=info"
            - "--log-format=text"
            - --context=/run/causeway/contexts/local.toml
            - --token-file=/var/run/secrets/causeway/token
            - "--sidecar-image=MY-REGISTRY/causeway-image:0.3.0"
            - --sidecar-pull-policy=IfNotPresent
            - "--sidecar-cpu=10m"
            - "--sidecar-memory=32Mi"
            - --profile=default
            - --network-policies=dry-run
            - --webhook-port=10250
            - --agents
            - --defaults=0.3
            - --team-access
          env: *podInfo
          ports:
            - { name: webhook, containerPort: 10250 }
            - { name: ctl-metrics, containerPort: 7447 }
            - { name: dns, containerPort: 7453, protocol: UDP }
            - { name: dns-tcp, containerPort: 7453 }
          lifecycle: *pause
          readinessProbe:
            httpGet: { path: /ready, port: ctl-metrics }
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 3
          livenessProbe:
            httpGet: { path: /live, port: ctl-metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext: *confined
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 10m
              memory: 64Mi
          volumeMounts:
            - { name: run, mountPath: /run/causeway }
            - { name: join, mountPath: /var/run/secrets/causeway, readOnly: true }
            - name: kubernetes
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
      volumes:
        - name: run
          emptyDir: { medium: Memory, sizeLimit: 96Mi }
        - name: data
          emptyDir: {}
        # The usual service-account volume. The gateway container does not mount it.
        - name: kubernetes
          projected:
            sources:
              - serviceAccountToken: { path: token, expirationSeconds: 3607 }
              - configMap: { name: kube-root-ca.crt, items: [{ key: ca.crt, path: ca.crt }] }
              - downwardAPI:
                  items: [{ path: namespace, fieldRef: { fieldPath: metadata.namespace } }]
        - name: join
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  audience: causeway-gateway
                  expirationSeconds: 3600
      nodeSelector:
        kubernetes.io/os: linux
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: causeway-gateway
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: causeway-gateway
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: causeway-gateway
---
# Source: causeway/templates/webhook.yaml
# The API server does not retry a webhook, and keeps calling the pods of a failed node for a while.
# So each webhook has four attempts. The later ones skip pods that have their sidecar.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: causeway-causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
webhooks:
  - name: try-1.namespace.inject.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: NoneOnDryRun
    reinvocationPolicy: IfNeeded
    failurePolicy: Ignore
    timeoutSeconds: 3
    # The controller sets caBundle.
    clientConfig:
      service:
        name: causeway-controller
        namespace: causeway-system
        path: /inject
        port: 443
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, causeway-system]
        - key: causeway.mesh/inject
          operator: In
          values: [enabled]
    objectSelector:
      matchExpressions:
        - { key: causeway.mesh/inject, operator: NotIn, values: [disabled] }
  - name: try-2.namespace.inject.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: NoneOnDryRun
    reinvocationPolicy: IfNeeded
    failurePolicy: Ignore
    timeoutSeconds: 3
    # The controller sets caBundle.
    clientConfig:
      service:
        name: causeway-controller
        namespace: causeway-system
        path: /inject
        port: 443
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, causeway-system]
        - key: causeway.mesh/inject
          operator: In
          values: [enabled]
    objectSelector:
      matchExpressions:
        - { key: causeway.mesh/inject, operator: NotIn, values: [disabled] }
        - { key: causeway.mesh/sidecar, operator: DoesNotExist }
  - name: try-3.namespace.inject.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: NoneOnDryRun
    reinvocationPolicy: IfNeeded
    failurePolicy: Ignore
    timeoutSeconds: 3
    # The controller sets caBundle.
    clientConfig:
      service:
        name: causeway-controller
        namespace: causeway-system
        path: /inject
        port: 443
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, causeway-system]
        - key: causeway.mesh/inject
          operator: In
          values: [enabled]
    objectSelector:
      matchExpressions:
        - { key: causeway.mesh/inject, operator: NotIn, values: [disabled] }
        - { key: causeway.mesh/sidecar, operator: DoesNotExist }
  - name: namespace.inject.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: NoneOnDryRun
    reinvocationPolicy: IfNeeded
    failurePolicy: Ignore
    timeoutSeconds: 5
    # The controller sets caBundle.
    clientConfig:
      service:
        name: causeway-controller
        namespace: causeway-system
        path: /inject
        port: 443
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, causeway-system]
        - key: causeway.mesh/inject
          operator: In
          values: [enabled]
    objectSelector:
      matchExpressions:
        - { key: causeway.mesh/inject, operator: NotIn, values: [disabled] }
        - { key: causeway.mesh/sidecar, operator: DoesNotExist }
    # These pods never get a sidecar, so they need not wait for a controller.
    matchConditions:
      - name: not-host-network
        expression: "!has(object.spec.hostNetwork) || !object.spec.hostNetwork"
  - name: try-1.pod.inject.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: NoneOnDryRun
    reinvocationPolicy: IfNeeded
    failurePolicy: Ignore
    timeoutSeconds: 3
    # The controller sets caBundle.
    clientConfig:
      service:
        name: causeway-controller
        namespace: causeway-system
        path: /inject
        port: 443
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, causeway-system]
        - key: causeway.mesh/inject
          operator: NotIn
          values: [enabled]
    objectSelector:
      matchExpressions:
        - { key: causeway.mesh/inject, operator: In, values: [enabled] }
  - name: try-2.pod.inject.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: NoneOnDryRun
    reinvocationPolicy: IfNeeded
    failurePolicy: Ignore
    timeoutSeconds: 3
    # The controller sets caBundle.
    clientConfig:
      service:
        name: causeway-controller
        namespace: causeway-system
        path: /inject
        port: 443
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, causeway-system]
        - key: causeway.mesh/inject
          operator: NotIn
          values: [enabled]
    objectSelector:
      matchExpressions:
        - { key: causeway.mesh/inject, operator: In, values: [enabled] }
        - { key: causeway.mesh/sidecar, operator: DoesNotExist }
  - name: try-3.pod.inject.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: NoneOnDryRun
    reinvocationPolicy: IfNeeded
    failurePolicy: Ignore
    timeoutSeconds: 3
    # The controller sets caBundle.
    clientConfig:
      service:
        name: causeway-controller
        namespace: causeway-system
        path: /inject
        port: 443
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, causeway-system]
        - key: causeway.mesh/inject
          operator: NotIn
          values: [enabled]
    objectSelector:
      matchExpressions:
        - { key: causeway.mesh/inject, operator: In, values: [enabled] }
        - { key: causeway.mesh/sidecar, operator: DoesNotExist }
  - name: pod.inject.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: NoneOnDryRun
    reinvocationPolicy: IfNeeded
    failurePolicy: Ignore
    timeoutSeconds: 5
    # The controller sets caBundle.
    clientConfig:
      service:
        name: causeway-controller
        namespace: causeway-system
        path: /inject
        port: 443
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, causeway-system]
        - key: causeway.mesh/inject
          operator: NotIn
          values: [enabled]
    objectSelector:
      matchExpressions:
        - { key: causeway.mesh/inject, operator: In, values: [enabled] }
        - { key: causeway.mesh/sidecar, operator: DoesNotExist }
    # These pods never get a sidecar, so they need not wait for a controller.
    matchConditions:
      - name: not-host-network
        expression: "!has(object.spec.hostNetwork) || !object.spec.hostNetwork"
---
# Source: causeway/templates/webhook.yaml
# Rejects invalid objects immediately. If the webhook is down, their status shows the error.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: causeway-causeway-system
  labels:
    app.kubernetes.io/part-of: causeway
    app.kubernetes.io/instance: causeway
    app.kubernetes.io/version: "0.3.0"
    helm.sh/chart: causeway-0.3.0
webhooks:
  - name: validate.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: 5
    clientConfig:
      service:
        name: causeway-controller
        namespace: causeway-system
        path: /validate
        port: 443
    rules:
      - apiGroups: [causeway.mesh]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [accesspolicies, routes, exports, links, federations, attestors, egresspolicies]
  # Only warns, so it skips Kubernetes' own controllers and routes that are not the mesh's.
  - name: preview.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: 2
    clientConfig:
      service:
        name: causeway-controller
        namespace: causeway-system
        path: /preview
        port: 443
    rules:
      - apiGroups: [causeway.mesh]
        apiVersions: [v1]
        operations: [DELETE]
        resources: [accesspolicies, egresspolicies, exports, links, routes]
      - apiGroups: [gateway.networking.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [grpcroutes, httproutes]
      - apiGroups: [multicluster.x-k8s.io]
        apiVersions: ["*"]
        operations: [UPDATE, DELETE]
        resources: [serviceexports]
    matchConditions:
      - name: not-a-system-controller
        expression: >-
          request.userInfo.username != 'system:kube-controller-manager' &&
          !request.userInfo.username.startsWith('system:serviceaccount:kube-system:')
      - name: route-of-a-service
        expression: >-
          request.resource.group != 'gateway.networking.k8s.io' ||
          (object == null ? oldObject : object).?spec.?parentRefs.orValue([]).exists(parent,
          parent.?kind.orValue('') in ['Service', 'ServiceImport'])
  - name: namespace.validate.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: 5
    clientConfig:
      service:
        name: causeway-controller
        namespace: causeway-system
        path: /validate-namespace
        port: 443
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [namespaces]
    matchConditions:
      - name: sidecar-settings-changed
        expression: >-
          object.metadata.?annotations[?'causeway.mesh/config'].orValue('') != (oldObject == null
          ? '' : oldObject.metadata.?annotations[?'causeway.mesh/config'].orValue(''))
