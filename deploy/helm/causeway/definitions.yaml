---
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
            #0.3 x-kubernetes-preserve-unknown-fields: true
            properties:
              externalAuth:
                #0.3 nullable: true
                #0.3 x-kubernetes-preserve-unknown-fields: true
                description: >-
                  Requests that the rules allow also need the consent of this server. With it, a
                  policy without rules denies nothing else. A dry run does not ask the server.
                properties:
                  except:
                    #0.3 nullable: true
                    description: Requests that need no check.
                    items:
                      #0.3 x-kubernetes-preserve-unknown-fields: true
                      properties:
                        grpc:
                          #0.3 nullable: true
                          description: "gRPC methods: package.Service/Method, or package.Service/*."
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        hosts:
                          #0.3 nullable: true
                          description: HTTP request hosts; *.DOMAIN matches all subdomains.
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        methods:
                          #0.3 nullable: true
                          description: HTTP methods, in upper case.
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        paths:
                          #0.3 nullable: true
                          description: HTTP request paths; /orders/* matches everything under /orders/.
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        ports:
                          #0.3 nullable: true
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
                    #0.3 nullable: true
                    #0.3 x-kubernetes-preserve-unknown-fields: true
                    description: How to ask it.
                    properties:
                      backendRef:
                        #0.3 nullable: true
                        #0.3 x-kubernetes-preserve-unknown-fields: true
                        description: The server.
                        properties:
                          name:
                            #0.3 nullable: true
                            description: Its service.
                            type: string
                          port:
                            #0.3 nullable: true
                            description: Its port.
                            maximum: 65535
                            minimum: 1
                            type: integer
                        required:
                        - name
                        - port
                        type: object
                      forwardBody:
                        #0.3 nullable: true
                        #0.3 x-kubernetes-preserve-unknown-fields: true
                        description: Also sends the request's body. Only in routes.
                        properties:
                          maxSize:
                            #0.3 nullable: true
                            description: Requests with more bytes get 413. With 0, no body is sent. Defaults to 0.
                            maximum: 65535
                            minimum: 0
                            type: integer
                        type: object
                      grpc:
                        #0.3 nullable: true
                        #0.3 x-kubernetes-preserve-unknown-fields: true
                        description: Settings for GRPC.
                        properties:
                          allowedHeaders:
                            #0.3 nullable: true
                            description: The headers that it gets. Defaults to all.
                            items:
                              type: string
                            maxItems: 64
                            minItems: 0
                            type: array
                        type: object
                      http:
                        #0.3 nullable: true
                        #0.3 x-kubernetes-preserve-unknown-fields: true
                        description: Settings for HTTP.
                        properties:
                          allowedHeaders:
                            #0.3 nullable: true
                            description: The headers that it gets besides host and authorization.
                            items:
                              type: string
                            maxItems: 64
                            minItems: 0
                            type: array
                          allowedResponseHeaders:
                            #0.3 nullable: true
                            description: >-
                              The headers of its response that the application gets; the client's own are
                              removed. Defaults to all but content-*, date and server.
                            items:
                              type: string
                            maxItems: 64
                            minItems: 0
                            type: array
                          path:
                            #0.3 nullable: true
                            description: A prefix for the request's path, or the whole path if it gets x-forwarded-uri.
                            type: string
                        type: object
                      protocol:
                        #0.3 nullable: true
                        description: >-
                          With HTTP, status 200 allows the request. GRPC is Envoy's ext_authz protocol,
                          version 3.
                        enum:
                        - HTTP
                        - GRPC
                        type: string
                      timeout:
                        #0.3 nullable: true
                        description: How long the server may take. Defaults to "2s".
                        type: string
                    required:
                    - protocol
                    - backendRef
                    type: object
                  to:
                    #0.3 nullable: true
                    description: The requests to check. Defaults to all. Other traffic to their ports is refused.
                    items:
                      #0.3 x-kubernetes-preserve-unknown-fields: true
                      properties:
                        grpc:
                          #0.3 nullable: true
                          description: "gRPC methods: package.Service/Method, or package.Service/*."
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        hosts:
                          #0.3 nullable: true
                          description: HTTP request hosts; *.DOMAIN matches all subdomains.
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        methods:
                          #0.3 nullable: true
                          description: HTTP methods, in upper case.
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        paths:
                          #0.3 nullable: true
                          description: HTTP request paths; /orders/* matches everything under /orders/.
                          items:
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        ports:
                          #0.3 nullable: true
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
                #0.3 nullable: true
                description: "Trusted issuers of end-user tokens (Authorization: Bearer). A request with any other token gets 401. Defaults to []."
                items:
                  #0.3 x-kubernetes-preserve-unknown-fields: true
                  properties:
                    audiences:
                      #0.3 nullable: true
                      description: >-
                        Accepted audiences (aud); a token must match one. If omitted, any audience is
                        accepted.
                      items:
                        type: string
                      maxItems: 16
                      minItems: 1
                      type: array
                    issuer:
                      #0.3 nullable: true
                      description: The token issuer, as it appears in the iss claim.
                      type: string
                    jwks:
                      #0.3 nullable: true
                      description: "The issuer's public keys, instead of jwksUri: RSA, EC (P-256 or P-384) or Ed25519."
                      x-kubernetes-preserve-unknown-fields: true
                    jwksUri:
                      #0.3 nullable: true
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
                #0.3 nullable: true
                description: >-
                  Whether the policy is enforced, or only logs and counts what it would refuse.
                  Defaults to "enforce".
                enum:
                - enforce
                - dry-run
                type: string
              namespaces:
                #0.3 nullable: true
                #0.3 x-kubernetes-preserve-unknown-fields: true
                description: Limits a platform policy for *.* to the services of some namespaces.
                properties:
                  exclude:
                    #0.3 nullable: true
                    description: Leaves out these.
                    items:
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                  include:
                    #0.3 nullable: true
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
                #0.3 nullable: true
                description: The rules; an empty list denies everyone. Defaults to [].
                items:
                  #0.3 x-kubernetes-preserve-unknown-fields: true
                  properties:
                    action:
                      #0.3 nullable: true
                      description: The action for matching traffic.
                      enum:
                      - allow
                      - deny
                      - pass
                      type: string
                    from:
                      #0.3 nullable: true
                      description: >-
                        Callers; any one must match. If omitted, all workloads of the mesh match.
                        Unauthenticated callers are only allowed by their network.
                      items:
                        #0.3 x-kubernetes-preserve-unknown-fields: true
                        properties:
                          cidr:
                            #0.3 nullable: true
                            description: >-
                              A network of callers without a sidecar. With other fields, which cannot include
                              spiffeId, a network of the clients of the ingress that those fields name.
                            type: string
                          cluster:
                            #0.3 nullable: true
                            description: The caller's cluster; may contain one * wildcard.
                            type: string
                          clusterSelector:
                            #0.3 nullable: true
                            description: >-
                              The labels of the caller's cluster, such as env=prod,region!=eu. A linked
                              cluster outside the federation matches in every deny rule and in no allow rule.
                            type: string
                          namespace:
                            #0.3 nullable: true
                            description: The caller's namespace, in any cluster; may contain one * wildcard.
                            type: string
                          serviceAccount:
                            #0.3 nullable: true
                            description: The caller's service account; may contain one * wildcard.
                            type: string
                          spiffeId:
                            #0.3 nullable: true
                            description: The caller's identity; a trailing /* matches all identities under it.
                            type: string
                          trustDomain:
                            #0.3 nullable: true
                            description: The caller's trust domain; may contain one * wildcard.
                            type: string
                        type: object
                      maxItems: 64
                      minItems: 1
                      type: array
                    to:
                      #0.3 nullable: true
                      description: Operations; any one must match. If omitted, all operations match.
                      items:
                        #0.3 x-kubernetes-preserve-unknown-fields: true
                        properties:
                          grpc:
                            #0.3 nullable: true
                            description: "gRPC methods: package.Service/Method, or package.Service/*."
                            items:
                              type: string
                            maxItems: 64
                            minItems: 1
                            type: array
                          hosts:
                            #0.3 nullable: true
                            description: HTTP request hosts; *.DOMAIN matches all subdomains.
                            items:
                              type: string
                            maxItems: 64
                            minItems: 1
                            type: array
                          methods:
                            #0.3 nullable: true
                            description: HTTP methods, in upper case.
                            items:
                              type: string
                            maxItems: 64
                            minItems: 1
                            type: array
                          paths:
                            #0.3 nullable: true
                            description: HTTP request paths; /orders/* matches everything under /orders/.
                            items:
                              type: string
                            maxItems: 64
                            minItems: 1
                            type: array
                          ports:
                            #0.3 nullable: true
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
                      #0.3 nullable: true
                      #0.3 x-kubernetes-preserve-unknown-fields: true
                      description: Additional conditions; all must match.
                      properties:
                        claims:
                          #0.3 nullable: true
                          additionalProperties:
                            #0.3 nullable: true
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
                          #0.3 nullable: true
                          additionalProperties:
                            #0.3 nullable: true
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
                #0.3 nullable: true
                description: >-
                  The service that the policy applies to, in this object's namespace; * for all
                  services there. In Causeway's namespace it may be any SERVICE.NAMESPACE,
                  *.NAMESPACE or *.*.
                type: string
              tier:
                #0.3 nullable: true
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
            #0.3 x-kubernetes-preserve-unknown-fields: true
            properties:
              hostnames:
                #0.3 nullable: true
                description: >-
                  The request hosts that the route applies to; *.a.b matches all subdomains of
                  a.b. Defaults to all hosts.
                items:
                  type: string
                maxItems: 16
                minItems: 0
                type: array
              parentRefs:
                #0.3 nullable: true
                description: The services that the route applies to, each for one port or all ports.
                items:
                  #0.3 x-kubernetes-preserve-unknown-fields: true
                  properties:
                    from:
                      #0.3 nullable: true
                      description: >-
                        The callers that the route applies to; they then ignore routes without from. If
                        omitted, it applies to all callers that no other route names.
                      items:
                        #0.3 x-kubernetes-preserve-unknown-fields: true
                        properties:
                          namespace:
                            #0.3 nullable: true
                            description: The caller's namespace.
                            type: string
                          serviceAccount:
                            #0.3 nullable: true
                            description: The caller's service account. Defaults to any in the namespace.
                            type: string
                        required:
                        - namespace
                        type: object
                      maxItems: 16
                      minItems: 0
                      type: array
                    name:
                      #0.3 nullable: true
                      description: The service.
                      type: string
                    port:
                      #0.3 nullable: true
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
                #0.3 nullable: true
                description: >-
                  Each request is handled by the best-matching rule across all routes of the
                  service, as in the Gateway API. Unmatched requests get 404.
                items:
                  #0.3 x-kubernetes-preserve-unknown-fields: true
                  properties:
                    adaptiveConcurrency:
                      #0.3 nullable: true
                      description: >-
                        Whether to limit concurrent requests to what a backend can handle without
                        queuing. Defaults to false.
                      type: boolean
                    backendRefs:
                      #0.3 nullable: true
                      description: Weighted backends for the requests. Defaults to the service itself.
                      items:
                        #0.3 x-kubernetes-preserve-unknown-fields: true
                        properties:
                          cluster:
                            #0.3 nullable: true
                            description: >-
                              Restricts endpoints to this cluster. Defaults to the nearest cluster that has
                              endpoints.
                            type: string
                          clusterset:
                            #0.3 nullable: true
                            description: >-
                              Whether to use the clusters that export the service, even if this cluster has
                              its own. Has no effect together with cluster. Defaults to false.
                            type: boolean
                          filters:
                            #0.3 nullable: true
                            description: >-
                              Filters for this backend's requests and responses, in addition to the rule's
                              filters.
                            items:
                              #0.3 x-kubernetes-preserve-unknown-fields: true
                              properties:
                                requestHeaderModifier:
                                  #0.3 nullable: true
                                  #0.3 x-kubernetes-preserve-unknown-fields: true
                                  description: Modifies request headers.
                                  properties:
                                    add:
                                      #0.3 nullable: true
                                      description: Headers to add, keeping existing values.
                                      items:
                                        #0.3 x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            #0.3 nullable: true
                                            description: Its name.
                                            type: string
                                          value:
                                            #0.3 nullable: true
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
                                      #0.3 nullable: true
                                      description: Headers to remove.
                                      items:
                                        type: string
                                      maxItems: 16
                                      minItems: 0
                                      type: array
                                    set:
                                      #0.3 nullable: true
                                      description: Headers to set, replacing existing values.
                                      items:
                                        #0.3 x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            #0.3 nullable: true
                                            description: Its name.
                                            type: string
                                          value:
                                            #0.3 nullable: true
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
                                  #0.3 nullable: true
                                  #0.3 x-kubernetes-preserve-unknown-fields: true
                                  description: >-
                                    Mirrors requests to another backend and discards the responses. At most 4
                                    mirrors.
                                  properties:
                                    backendRef:
                                      #0.3 nullable: true
                                      #0.3 x-kubernetes-preserve-unknown-fields: true
                                      description: The mirror backend. Its weight is ignored.
                                      properties:
                                        cluster:
                                          #0.3 nullable: true
                                          description: >-
                                            Restricts endpoints to this cluster. Defaults to the nearest cluster that has
                                            endpoints.
                                          type: string
                                        clusterset:
                                          #0.3 nullable: true
                                          description: >-
                                            Whether to use the clusters that export the service, even if this cluster has
                                            its own. Has no effect together with cluster. Defaults to false.
                                          type: boolean
                                        name:
                                          #0.3 nullable: true
                                          description: The service.
                                          type: string
                                        port:
                                          #0.3 nullable: true
                                          description: The port. Defaults to the port that the client requested.
                                          maximum: 65535
                                          minimum: 1
                                          type: integer
                                        weight:
                                          #0.3 nullable: true
                                          description: The weight, relative to the other backends. Defaults to 1.
                                          maximum: 1000000
                                          minimum: 0
                                          type: integer
                                      required:
                                      - name
                                      type: object
                                    percent:
                                      #0.3 nullable: true
                                      description: The percentage of requests to mirror. Defaults to 100.
                                      maximum: 100
                                      minimum: 0
                                      type: number
                                  required:
                                  - backendRef
                                  type: object
                                responseHeaderModifier:
                                  #0.3 nullable: true
                                  #0.3 x-kubernetes-preserve-unknown-fields: true
                                  description: Modifies response headers.
                                  properties:
                                    add:
                                      #0.3 nullable: true
                                      description: Headers to add, keeping existing values.
                                      items:
                                        #0.3 x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            #0.3 nullable: true
                                            description: Its name.
                                            type: string
                                          value:
                                            #0.3 nullable: true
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
                                      #0.3 nullable: true
                                      description: Headers to remove.
                                      items:
                                        type: string
                                      maxItems: 16
                                      minItems: 0
                                      type: array
                                    set:
                                      #0.3 nullable: true
                                      description: Headers to set, replacing existing values.
                                      items:
                                        #0.3 x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            #0.3 nullable: true
                                            description: Its name.
                                            type: string
                                          value:
                                            #0.3 nullable: true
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
                                  #0.3 nullable: true
                                  description: The filter type, matching the field that is set. Optional.
                                  enum:
                                  - RequestHeaderModifier
                                  - ResponseHeaderModifier
                                  - URLRewrite
                                  - RequestMirror
                                  type: string
                                urlRewrite:
                                  #0.3 nullable: true
                                  #0.3 x-kubernetes-preserve-unknown-fields: true
                                  description: Rewrites the host or path sent to the server.
                                  properties:
                                    hostname:
                                      #0.3 nullable: true
                                      description: The new host.
                                      type: string
                                    path:
                                      #0.3 nullable: true
                                      #0.3 x-kubernetes-preserve-unknown-fields: true
                                      description: The path rewrite.
                                      properties:
                                        replaceFullPath:
                                          #0.3 nullable: true
                                          description: >-
                                            Replaces the whole path. $1 to $9 stand for the groups of a regular expression
                                            that the path has matched.
                                          type: string
                                        replacePrefixMatch:
                                          #0.3 nullable: true
                                          description: Replaces the matched prefix.
                                          type: string
                                        type:
                                          #0.3 nullable: true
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
                            #0.3 nullable: true
                            description: The service.
                            type: string
                          port:
                            #0.3 nullable: true
                            description: The port. Defaults to the port that the client requested.
                            maximum: 65535
                            minimum: 1
                            type: integer
                          weight:
                            #0.3 nullable: true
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
                      #0.3 nullable: true
                      #0.3 x-kubernetes-preserve-unknown-fields: true
                      description: Limits that protect a backend from overload. Omitted limits do not apply.
                      properties:
                        consecutiveErrors:
                          #0.3 nullable: true
                          description: The breaker opens after this many consecutive errors.
                          maximum: 10000
                          minimum: 1
                          type: integer
                        maxConnections:
                          #0.3 nullable: true
                          description: Maximum connections to a backend on a tcp port.
                          maximum: 1000000
                          minimum: 1
                          type: integer
                        maxPendingRequests:
                          #0.3 nullable: true
                          description: Maximum requests queued while maxRequests is reached. Defaults to none.
                          maximum: 1000000
                          minimum: 1
                          type: integer
                        maxRequests:
                          #0.3 nullable: true
                          description: Maximum concurrent requests to a backend.
                          maximum: 1000000
                          minimum: 1
                          type: integer
                        openFor:
                          #0.3 nullable: true
                          description: >-
                            How long the breaker initially stays open; doubles when probes fail. Defaults
                            to "5s".
                          type: string
                        probes:
                          #0.3 nullable: true
                          description: Consecutive requests that must succeed before the breaker closes. Defaults to 3.
                          maximum: 100
                          minimum: 1
                          type: integer
                        successRate:
                          #0.3 nullable: true
                          #0.3 x-kubernetes-preserve-unknown-fields: true
                          description: The breaker opens when the success rate is too low.
                          properties:
                            minRequests:
                              #0.3 nullable: true
                              description: Minimum number of requests before the rate is evaluated. Defaults to 20.
                              maximum: 1000000
                              minimum: 1
                              type: integer
                            percent:
                              #0.3 nullable: true
                              description: Minimum success rate.
                              maximum: 100
                              minimum: 0
                              type: number
                            window:
                              #0.3 nullable: true
                              description: Period over which the rate is measured. Defaults to "10s".
                              type: string
                          required:
                          - percent
                          type: object
                      type: object
                    filters:
                      #0.3 nullable: true
                      description: Filters applied to requests and responses, each at most once.
                      items:
                        #0.3 x-kubernetes-preserve-unknown-fields: true
                        properties:
                          cors:
                            #0.3 nullable: true
                            #0.3 x-kubernetes-preserve-unknown-fields: true
                            description: >-
                              Cross-origin resource sharing. The sidecar responds to preflight requests
                              itself.
                            properties:
                              allowCredentials:
                                #0.3 nullable: true
                                description: Whether requests may include credentials such as cookies. Defaults to false.
                                type: boolean
                              allowHeaders:
                                #0.3 nullable: true
                                description: Request headers that scripts may send; * for all.
                                items:
                                  type: string
                                maxItems: 64
                                minItems: 0
                                type: array
                              allowMethods:
                                #0.3 nullable: true
                                description: Allowed methods in addition to GET, HEAD and POST; * for all.
                                items:
                                  type: string
                                maxItems: 16
                                minItems: 0
                                type: array
                              allowOrigins:
                                #0.3 nullable: true
                                description: "Allowed origins: `https://shop.example`, `https://*.shop.example` or *."
                                items:
                                  type: string
                                maxItems: 64
                                minItems: 0
                                type: array
                              exposeHeaders:
                                #0.3 nullable: true
                                description: Response headers that scripts may read; * for all.
                                items:
                                  type: string
                                maxItems: 64
                                minItems: 0
                                type: array
                              maxAge:
                                #0.3 nullable: true
                                description: How long browsers may cache a preflight response, in seconds. Defaults to 5.
                                maximum: 2147483647
                                minimum: 1
                                type: integer
                            type: object
                          externalAuth:
                            #0.3 nullable: true
                            #0.3 x-kubernetes-preserve-unknown-fields: true
                            description: >-
                              Asks a server whether the request may pass, in the ingress or the caller's
                              sidecar. To protect a service from every caller, use externalAuth in its access
                              policy.
                            properties:
                              backendRef:
                                #0.3 nullable: true
                                #0.3 x-kubernetes-preserve-unknown-fields: true
                                description: The server.
                                properties:
                                  name:
                                    #0.3 nullable: true
                                    description: Its service.
                                    type: string
                                  port:
                                    #0.3 nullable: true
                                    description: Its port.
                                    maximum: 65535
                                    minimum: 1
                                    type: integer
                                required:
                                - name
                                - port
                                type: object
                              forwardBody:
                                #0.3 nullable: true
                                #0.3 x-kubernetes-preserve-unknown-fields: true
                                description: Also sends the request's body. Only in routes.
                                properties:
                                  maxSize:
                                    #0.3 nullable: true
                                    description: Requests with more bytes get 413. With 0, no body is sent. Defaults to 0.
                                    maximum: 65535
                                    minimum: 0
                                    type: integer
                                type: object
                              grpc:
                                #0.3 nullable: true
                                #0.3 x-kubernetes-preserve-unknown-fields: true
                                description: Settings for GRPC.
                                properties:
                                  allowedHeaders:
                                    #0.3 nullable: true
                                    description: The headers that it gets. Defaults to all.
                                    items:
                                      type: string
                                    maxItems: 64
                                    minItems: 0
                                    type: array
                                type: object
                              http:
                                #0.3 nullable: true
                                #0.3 x-kubernetes-preserve-unknown-fields: true
                                description: Settings for HTTP.
                                properties:
                                  allowedHeaders:
                                    #0.3 nullable: true
                                    description: The headers that it gets besides host and authorization.
                                    items:
                                      type: string
                                    maxItems: 64
                                    minItems: 0
                                    type: array
                                  allowedResponseHeaders:
                                    #0.3 nullable: true
                                    description: >-
                                      The headers of its response that the application gets; the client's own are
                                      removed. Defaults to all but content-*, date and server.
                                    items:
                                      type: string
                                    maxItems: 64
                                    minItems: 0
                                    type: array
                                  path:
                                    #0.3 nullable: true
                                    description: A prefix for the request's path, or the whole path if it gets x-forwarded-uri.
                                    type: string
                                type: object
                              protocol:
                                #0.3 nullable: true
                                description: >-
                                  With HTTP, status 200 allows the request. GRPC is Envoy's ext_authz protocol,
                                  version 3.
                                enum:
                                - HTTP
                                - GRPC
                                type: string
                              timeout:
                                #0.3 nullable: true
                                description: How long the server may take. Defaults to "2s".
                                type: string
                            required:
                            - protocol
                            - backendRef
                            type: object
                          faultInjection:
                            #0.3 nullable: true
                            #0.3 x-kubernetes-preserve-unknown-fields: true
                            description: Injects faults, for testing.
                            properties:
                              abort:
                                #0.3 nullable: true
                                #0.3 x-kubernetes-preserve-unknown-fields: true
                                description: Fails requests with an error.
                                properties:
                                  grpcStatus:
                                    #0.3 nullable: true
                                    description: The gRPC status, as an alternative to the HTTP status.
                                    type: string
                                  percent:
                                    #0.3 nullable: true
                                    description: The percentage of requests to fail. Defaults to 100.
                                    maximum: 100
                                    minimum: 0
                                    type: number
                                  statusCode:
                                    #0.3 nullable: true
                                    description: The HTTP status.
                                    maximum: 599
                                    minimum: 400
                                    type: integer
                                type: object
                              delay:
                                #0.3 nullable: true
                                #0.3 x-kubernetes-preserve-unknown-fields: true
                                description: Delays requests before forwarding them.
                                properties:
                                  duration:
                                    #0.3 nullable: true
                                    description: The delay.
                                    type: string
                                  percent:
                                    #0.3 nullable: true
                                    description: The percentage of requests to delay. Defaults to 100.
                                    maximum: 100
                                    minimum: 0
                                    type: number
                                required:
                                - duration
                                type: object
                              headers:
                                #0.3 nullable: true
                                description: Restricts faults to requests that match all of these headers.
                                items:
                                  #0.3 x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      #0.3 nullable: true
                                      description: The name.
                                      type: string
                                    type:
                                      #0.3 nullable: true
                                      description: How the value is compared. Defaults to "Exact".
                                      enum:
                                      - Exact
                                      - RegularExpression
                                      - Present
                                      type: string
                                    value:
                                      #0.3 nullable: true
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
                            #0.3 nullable: true
                            #0.3 x-kubernetes-preserve-unknown-fields: true
                            description: Modifies request headers.
                            properties:
                              add:
                                #0.3 nullable: true
                                description: Headers to add, keeping existing values.
                                items:
                                  #0.3 x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      #0.3 nullable: true
                                      description: Its name.
                                      type: string
                                    value:
                                      #0.3 nullable: true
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
                                #0.3 nullable: true
                                description: Headers to remove.
                                items:
                                  type: string
                                maxItems: 16
                                minItems: 0
                                type: array
                              set:
                                #0.3 nullable: true
                                description: Headers to set, replacing existing values.
                                items:
                                  #0.3 x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      #0.3 nullable: true
                                      description: Its name.
                                      type: string
                                    value:
                                      #0.3 nullable: true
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
                            #0.3 nullable: true
                            #0.3 x-kubernetes-preserve-unknown-fields: true
                            description: >-
                              Mirrors requests to another backend and discards the responses. At most 4
                              mirrors.
                            properties:
                              backendRef:
                                #0.3 nullable: true
                                #0.3 x-kubernetes-preserve-unknown-fields: true
                                description: The mirror backend. Its weight is ignored.
                                properties:
                                  cluster:
                                    #0.3 nullable: true
                                    description: >-
                                      Restricts endpoints to this cluster. Defaults to the nearest cluster that has
                                      endpoints.
                                    type: string
                                  clusterset:
                                    #0.3 nullable: true
                                    description: >-
                                      Whether to use the clusters that export the service, even if this cluster has
                                      its own. Has no effect together with cluster. Defaults to false.
                                    type: boolean
                                  name:
                                    #0.3 nullable: true
                                    description: The service.
                                    type: string
                                  port:
                                    #0.3 nullable: true
                                    description: The port. Defaults to the port that the client requested.
                                    maximum: 65535
                                    minimum: 1
                                    type: integer
                                  weight:
                                    #0.3 nullable: true
                                    description: The weight, relative to the other backends. Defaults to 1.
                                    maximum: 1000000
                                    minimum: 0
                                    type: integer
                                required:
                                - name
                                type: object
                              percent:
                                #0.3 nullable: true
                                description: The percentage of requests to mirror. Defaults to 100.
                                maximum: 100
                                minimum: 0
                                type: number
                            required:
                            - backendRef
                            type: object
                          requestRedirect:
                            #0.3 nullable: true
                            #0.3 x-kubernetes-preserve-unknown-fields: true
                            description: Responds with a redirect. Omitted parts are taken from the request.
                            properties:
                              hostname:
                                #0.3 nullable: true
                                description: The new host.
                                type: string
                              path:
                                #0.3 nullable: true
                                #0.3 x-kubernetes-preserve-unknown-fields: true
                                description: The path rewrite.
                                properties:
                                  replaceFullPath:
                                    #0.3 nullable: true
                                    description: >-
                                      Replaces the whole path. $1 to $9 stand for the groups of a regular expression
                                      that the path has matched.
                                    type: string
                                  replacePrefixMatch:
                                    #0.3 nullable: true
                                    description: Replaces the matched prefix.
                                    type: string
                                  type:
                                    #0.3 nullable: true
                                    description: The type, matching the field that is set. Optional.
                                    enum:
                                    - ReplaceFullPath
                                    - ReplacePrefixMatch
                                    type: string
                                type: object
                              port:
                                #0.3 nullable: true
                                description: The new port. If only the scheme is set, its default port is used.
                                maximum: 65535
                                minimum: 1
                                type: integer
                              scheme:
                                #0.3 nullable: true
                                description: The new scheme.
                                enum:
                                - http
                                - https
                                type: string
                              statusCode:
                                #0.3 nullable: true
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
                            #0.3 nullable: true
                            #0.3 x-kubernetes-preserve-unknown-fields: true
                            description: Modifies response headers.
                            properties:
                              add:
                                #0.3 nullable: true
                                description: Headers to add, keeping existing values.
                                items:
                                  #0.3 x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      #0.3 nullable: true
                                      description: Its name.
                                      type: string
                                    value:
                                      #0.3 nullable: true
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
                                #0.3 nullable: true
                                description: Headers to remove.
                                items:
                                  type: string
                                maxItems: 16
                                minItems: 0
                                type: array
                              set:
                                #0.3 nullable: true
                                description: Headers to set, replacing existing values.
                                items:
                                  #0.3 x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      #0.3 nullable: true
                                      description: Its name.
                                      type: string
                                    value:
                                      #0.3 nullable: true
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
                            #0.3 nullable: true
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
                            #0.3 nullable: true
                            #0.3 x-kubernetes-preserve-unknown-fields: true
                            description: Rewrites the host or path sent to the server.
                            properties:
                              hostname:
                                #0.3 nullable: true
                                description: The new host.
                                type: string
                              path:
                                #0.3 nullable: true
                                #0.3 x-kubernetes-preserve-unknown-fields: true
                                description: The path rewrite.
                                properties:
                                  replaceFullPath:
                                    #0.3 nullable: true
                                    description: >-
                                      Replaces the whole path. $1 to $9 stand for the groups of a regular expression
                                      that the path has matched.
                                    type: string
                                  replacePrefixMatch:
                                    #0.3 nullable: true
                                    description: Replaces the matched prefix.
                                    type: string
                                  type:
                                    #0.3 nullable: true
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
                      #0.3 nullable: true
                      #0.3 x-kubernetes-preserve-unknown-fields: true
                      description: >-
                        Also sends a slow request to another endpoint and uses the first response.
                        Applies to requests that are safe to repeat (see retry.idempotent), with a body of at
                        most 64 KiB.
                      properties:
                        after:
                          #0.3 nullable: true
                          description: >-
                            How long to wait for the first endpoint's response. A typical value is slightly
                            above the 95th percentile latency.
                          type: string
                        budget:
                          #0.3 nullable: true
                          #0.3 x-kubernetes-preserve-unknown-fields: true
                          description: >-
                            Limits the load added by hedged requests. The larger of the two allowances
                            applies.
                          properties:
                            minPerSecond:
                              #0.3 nullable: true
                              description: >-
                                Extra attempts allowed per second, regardless of the request rate. Defaults to
                                1.
                              maximum: 10000
                              minimum: 0
                              type: integer
                            percent:
                              #0.3 nullable: true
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
                      #0.3 nullable: true
                      description: >-
                        The rule applies to requests that match any entry, or to all requests if
                        omitted. At most 128 per route.
                      items:
                        #0.3 x-kubernetes-preserve-unknown-fields: true
                        properties:
                          headers:
                            #0.3 nullable: true
                            description: Header conditions; all must match.
                            items:
                              #0.3 x-kubernetes-preserve-unknown-fields: true
                              properties:
                                name:
                                  #0.3 nullable: true
                                  description: The name.
                                  type: string
                                type:
                                  #0.3 nullable: true
                                  description: How the value is compared. Defaults to "Exact".
                                  enum:
                                  - Exact
                                  - RegularExpression
                                  - Present
                                  type: string
                                value:
                                  #0.3 nullable: true
                                  description: The value or regular expression. Omit it for the type Present.
                                  type: string
                              required:
                              - name
                              type: object
                            maxItems: 16
                            minItems: 0
                            type: array
                          method:
                            #0.3 nullable: true
                            description: The HTTP or gRPC method.
                            x-kubernetes-preserve-unknown-fields: true
                          path:
                            #0.3 nullable: true
                            #0.3 x-kubernetes-preserve-unknown-fields: true
                            description: The path.
                            properties:
                              type:
                                #0.3 nullable: true
                                description: >-
                                  How the path is compared. A prefix matches whole segments. Defaults to
                                  "PathPrefix".
                                enum:
                                - Exact
                                - PathPrefix
                                - RegularExpression
                                type: string
                              value:
                                #0.3 nullable: true
                                description: The path, prefix or regular expression. Defaults to "/".
                                type: string
                            type: object
                          queryParams:
                            #0.3 nullable: true
                            description: Query parameter conditions; all must match.
                            items:
                              #0.3 x-kubernetes-preserve-unknown-fields: true
                              properties:
                                name:
                                  #0.3 nullable: true
                                  description: The name.
                                  type: string
                                type:
                                  #0.3 nullable: true
                                  description: How the value is compared. Defaults to "Exact".
                                  enum:
                                  - Exact
                                  - RegularExpression
                                  - Present
                                  type: string
                                value:
                                  #0.3 nullable: true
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
                      #0.3 nullable: true
                      description: Requests with a larger body get 413.
                      minimum: 0
                      type: integer
                    name:
                      #0.3 nullable: true
                      description: The rule's name in logs and metrics, unique in the route.
                      type: string
                    outlierDetection:
                      #0.3 nullable: true
                      #0.3 x-kubernetes-preserve-unknown-fields: true
                      description: >-
                        When failing endpoints of the backends are ejected. Rules with the same backend
                        share it.
                      properties:
                        consecutiveErrors:
                          #0.3 nullable: true
                          description: The failures in a row that eject an endpoint.
                          maximum: 1000000
                          minimum: 1
                          type: integer
                        ejectionTime:
                          #0.3 nullable: true
                          description: The time of the first ejection. It doubles up to balance.max-ejection-time.
                          type: string
                        maxEjectedPercent:
                          #0.3 nullable: true
                          description: The largest share of ejected endpoints.
                          maximum: 100
                          minimum: 0
                          type: integer
                      type: object
                    rateLimit:
                      #0.3 nullable: true
                      #0.3 x-kubernetes-preserve-unknown-fields: true
                      description: Request rate limit. Excess requests get 429.
                      properties:
                        burst:
                          #0.3 nullable: true
                          description: Maximum burst after an idle period. Defaults to one second of requests.
                          maximum: 1000000
                          minimum: 1
                          type: integer
                        per:
                          #0.3 nullable: true
                          description: "Scope of the limit. sidecar: each calling sidecar limits its own requests. client: each endpoint's sidecar limits the requests of each identity, across all of its replicas. Defaults to \"sidecar\"."
                          enum:
                          - sidecar
                          - client
                          type: string
                        perAddress:
                          #0.3 nullable: true
                          description: Whether an ingress counts each client address separately.
                          type: boolean
                        requestsPerSecond:
                          #0.3 nullable: true
                          description: The sustained rate.
                          maximum: 1000000
                          minimum: 1
                          type: integer
                      required:
                      - requestsPerSecond
                      type: object
                    retry:
                      #0.3 nullable: true
                      #0.3 x-kubernetes-preserve-unknown-fields: true
                      description: Retry policy, for requests with a body of at most 64 KiB.
                      properties:
                        attempts:
                          #0.3 nullable: true
                          description: Maximum number of retries after the first attempt. Defaults to 1.
                          maximum: 10
                          minimum: 1
                          type: integer
                        backoff:
                          #0.3 nullable: true
                          description: >-
                            Maximum delay before the first retry; doubles with each retry. Defaults to
                            "25ms".
                          type: string
                        budget:
                          #0.3 nullable: true
                          #0.3 x-kubernetes-preserve-unknown-fields: true
                          description: Limits the load added by retries. The larger of the two allowances applies.
                          properties:
                            minPerSecond:
                              #0.3 nullable: true
                              description: >-
                                Extra attempts allowed per second, regardless of the request rate. Defaults to
                                1.
                              maximum: 10000
                              minimum: 0
                              type: integer
                            percent:
                              #0.3 nullable: true
                              description: >-
                                Extra attempts allowed, as a percentage of the requests in the last ten
                                seconds. Defaults to 20.
                              maximum: 100
                              minimum: 0
                              type: number
                          type: object
                        codes:
                          #0.3 nullable: true
                          description: HTTP statuses that trigger a retry.
                          items:
                            maximum: 599
                            minimum: 400
                            type: integer
                          maxItems: 32
                          minItems: 0
                          type: array
                        grpcCodes:
                          #0.3 nullable: true
                          description: >-
                            gRPC statuses that trigger a retry if the response contains only the status,
                            for example unavailable.
                          items:
                            type: string
                          maxItems: 16
                          minItems: 0
                          type: array
                        idempotent:
                          #0.3 nullable: true
                          description: >-
                            Whether requests are safe to repeat regardless of their method. Defaults to
                            false.
                          type: boolean
                        maxBackoff:
                          #0.3 nullable: true
                          description: Upper limit for the delay between retries. Defaults to "250ms".
                          type: string
                        "on":
                          #0.3 nullable: true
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
                      #0.3 nullable: true
                      description: Requests with the same value of this key go to the same endpoint.
                      x-kubernetes-preserve-unknown-fields: true
                    sessionPersistence:
                      #0.3 nullable: true
                      #0.3 x-kubernetes-preserve-unknown-fields: true
                      description: >-
                        Keeps a client with its backend and endpoint, by a cookie or header that the
                        mesh sets.
                      properties:
                        absoluteTimeout:
                          #0.3 nullable: true
                          description: The time after which a token is replaced.
                          type: string
                        cookieConfig:
                          #0.3 nullable: true
                          #0.3 x-kubernetes-preserve-unknown-fields: true
                          description: Settings of the cookie.
                          properties:
                            lifetimeType:
                              #0.3 nullable: true
                              description: A browser keeps a Permanent cookie for absoluteTimeout. Defaults to "Session".
                              enum:
                              - Session
                              - Permanent
                              type: string
                          type: object
                        sessionName:
                          #0.3 nullable: true
                          description: The name of the cookie or header. Defaults to one that is unique to the rule.
                          type: string
                        type:
                          #0.3 nullable: true
                          description: What carries the token. Defaults to "Cookie".
                          enum:
                          - Cookie
                          - Header
                          type: string
                      type: object
                    tcpOverflow:
                      #0.3 nullable: true
                      description: >-
                        Whether new TCP connections may go to other clusters while the near endpoints
                        are overloaded, as requests do. Only a rule that matches everything applies to
                        connections. Defaults to false.
                      type: boolean
                    timeouts:
                      #0.3 nullable: true
                      #0.3 x-kubernetes-preserve-unknown-fields: true
                      description: >-
                        Request timeouts. A shorter deadline from the caller takes precedence. 0s means
                        no limit.
                      properties:
                        backendRequest:
                          #0.3 nullable: true
                          description: Timeout for each attempt, until the response starts.
                          type: string
                        backendResponse:
                          #0.3 nullable: true
                          description: >-
                            Timeout for each attempt, until the response is complete. Equivalent to
                            backendRequest in an HTTPRoute.
                          type: string
                        request:
                          #0.3 nullable: true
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
            #0.3 x-kubernetes-preserve-unknown-fields: true
            properties:
              clusterSelector:
                #0.3 nullable: true
                description: >-
                  Offers the service to the federation members with these labels, such as
                  env=prod,region!=eu, in addition to the clusters named in `to`.
                type: string
              to:
                #0.3 nullable: true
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
            #0.3 x-kubernetes-preserve-unknown-fields: true
            properties:
              allow:
                #0.3 nullable: true
                description: >-
                  Which workloads may join. Required for cloud instances. If omitted for
                  Kubernetes, every service account may join and serve any service in its own namespace.
                items:
                  #0.3 x-kubernetes-preserve-unknown-fields: true
                  properties:
                    account:
                      #0.3 nullable: true
                      description: "aws: the account number. Required."
                      type: string
                    compartment:
                      #0.3 nullable: true
                      description: "oci: the compartment OCID. Subcompartments are not included."
                      type: string
                    identity:
                      #0.3 nullable: true
                      description: "Clouds: the identity given to the instances. The first entry that matches an instance and its services applies."
                      type: string
                    instance:
                      #0.3 nullable: true
                      description: "oci: the instance OCID. aws: the instance ID. gcp and azure: the instance name."
                      type: string
                    managedIdentity:
                      #0.3 nullable: true
                      description: "azure: the name of the user-assigned identity that the token belongs to."
                      type: string
                    namespace:
                      #0.3 nullable: true
                      description: "Kubernetes: the namespace, which is also the namespace of their identity."
                      type: string
                    project:
                      #0.3 nullable: true
                      description: "gcp: the project ID. Required."
                      type: string
                    region:
                      #0.3 nullable: true
                      description: "aws: the region."
                      type: string
                    resourceGroup:
                      #0.3 nullable: true
                      description: "azure: the resource group."
                      type: string
                    serviceAccount:
                      #0.3 nullable: true
                      description: "Kubernetes: the service account; defaults to all in the namespace. gcp: the email address of the instance's service account."
                      type: string
                    services:
                      #0.3 nullable: true
                      description: >-
                        The services they may serve, in any namespace. Defaults to all services in
                        their own namespace.
                      items:
                        type: string
                      maxItems: 64
                      minItems: 0
                      type: array
                    subscription:
                      #0.3 nullable: true
                      description: "azure: the subscription ID. Required."
                      type: string
                    tenancy:
                      #0.3 nullable: true
                      description: "oci: the tenancy OCID. Required."
                      type: string
                    zone:
                      #0.3 nullable: true
                      description: "gcp: the zone."
                      type: string
                  type: object
                maxItems: 256
                minItems: 1
                type: array
              aws:
                #0.3 nullable: true
                #0.3 x-kubernetes-preserve-unknown-fields: true
                description: Amazon Web Services, using signed instance identity documents.
                properties:
                  certificates:
                    #0.3 nullable: true
                    description: >-
                      The regions' certificates for the base64-encoded signature (RSA), in PEM, as
                      listed in the AWS documentation.
                    type: string
                  maxAge:
                    #0.3 nullable: true
                    description: >-
                      How long after launch an instance may join, such as 1h. If omitted there is no
                      limit, because identity documents never expire.
                    type: string
                required:
                - certificates
                type: object
              azure:
                #0.3 nullable: true
                #0.3 x-kubernetes-preserve-unknown-fields: true
                description: Azure, using the managed identity tokens of virtual machines.
                properties:
                  audience:
                    #0.3 nullable: true
                    description: "The token audience. Kubernetes: as set in the pods' projected volumes; use a different one for each mesh cluster that trusts the same issuer. Clouds: as passed to sidecars with --join-with PLATFORM:AUDIENCE; for azure, the URI of an application in the tenant. Defaults to \"api://causeway\"."
                    type: string
                  certificateAuthority:
                    #0.3 nullable: true
                    description: >-
                      The CA that verifies the key server, in PEM. Defaults to the system roots of
                      the gateway hosts.
                    type: string
                  issuer:
                    #0.3 nullable: true
                    description: "The exact issuer. Kubernetes: as shown by kubectl get --raw /.well-known/openid-configuration. azure: `https://sts.windows.net/TENANT/`, where TENANT is the tenant ID."
                    type: string
                  jwks:
                    #0.3 nullable: true
                    description: >-
                      The token signing keys; for Kubernetes, the output of kubectl get --raw
                      /openid/v1/jwks. Issuers rotate their keys, so prefer jwksUri or omit both.
                    x-kubernetes-preserve-unknown-fields: true
                  jwksUri:
                    #0.3 nullable: true
                    description: >-
                      URL of the published keys, for example `https://HOST/openid/v1/jwks`. If this
                      and jwks are omitted, the URL is discovered from the issuer.
                    type: string
                required:
                - issuer
                type: object
              gcp:
                #0.3 nullable: true
                #0.3 x-kubernetes-preserve-unknown-fields: true
                description: Google Cloud, using instance identity tokens.
                properties:
                  audience:
                    #0.3 nullable: true
                    description: "The token audience. Kubernetes: as set in the pods' projected volumes; use a different one for each mesh cluster that trusts the same issuer. Clouds: as passed to sidecars with --join-with PLATFORM:AUDIENCE; for azure, the URI of an application in the tenant. Defaults to \"causeway\"."
                    type: string
                  certificateAuthority:
                    #0.3 nullable: true
                    description: >-
                      The CA that verifies the key server, in PEM. Defaults to the system roots of
                      the gateway hosts.
                    type: string
                  issuer:
                    #0.3 nullable: true
                    description: "The exact issuer. Kubernetes: as shown by kubectl get --raw /.well-known/openid-configuration. azure: `https://sts.windows.net/TENANT/`, where TENANT is the tenant ID. Defaults to \"https://accounts.google.com\"."
                    type: string
                  jwks:
                    #0.3 nullable: true
                    description: >-
                      The token signing keys; for Kubernetes, the output of kubectl get --raw
                      /openid/v1/jwks. Issuers rotate their keys, so prefer jwksUri or omit both.
                    x-kubernetes-preserve-unknown-fields: true
                  jwksUri:
                    #0.3 nullable: true
                    description: >-
                      URL of the published keys, for example `https://HOST/openid/v1/jwks`. If this
                      and jwks are omitted, the URL is discovered from the issuer.
                    type: string
                type: object
              kubernetes:
                #0.3 nullable: true
                #0.3 x-kubernetes-preserve-unknown-fields: true
                description: A Kubernetes cluster, whose service account tokens are verified with its keys.
                properties:
                  audience:
                    #0.3 nullable: true
                    description: "The token audience. Kubernetes: as set in the pods' projected volumes; use a different one for each mesh cluster that trusts the same issuer. Clouds: as passed to sidecars with --join-with PLATFORM:AUDIENCE; for azure, the URI of an application in the tenant. Defaults to \"causeway\"."
                    type: string
                  certificateAuthority:
                    #0.3 nullable: true
                    description: >-
                      The CA that verifies the key server, in PEM. Defaults to the system roots of
                      the gateway hosts.
                    type: string
                  issuer:
                    #0.3 nullable: true
                    description: "The exact issuer. Kubernetes: as shown by kubectl get --raw /.well-known/openid-configuration. azure: `https://sts.windows.net/TENANT/`, where TENANT is the tenant ID."
                    type: string
                  jwks:
                    #0.3 nullable: true
                    description: >-
                      The token signing keys; for Kubernetes, the output of kubectl get --raw
                      /openid/v1/jwks. Issuers rotate their keys, so prefer jwksUri or omit both.
                    x-kubernetes-preserve-unknown-fields: true
                  jwksUri:
                    #0.3 nullable: true
                    description: >-
                      URL of the published keys, for example `https://HOST/openid/v1/jwks`. If this
                      and jwks are omitted, the URL is discovered from the issuer.
                    type: string
                required:
                - issuer
                type: object
              oci:
                #0.3 nullable: true
                #0.3 x-kubernetes-preserve-unknown-fields: true
                description: Oracle Cloud Infrastructure, using instance certificates.
                properties:
                  certificateAuthority:
                    #0.3 nullable: true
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
            #0.3 x-kubernetes-preserve-unknown-fields: true
            properties:
              allNamespaces:
                #0.3 nullable: true
                description: >-
                  Makes it apply in every namespace of the cluster. On Kubernetes, such a policy
                  must be in Causeway's own namespace. Defaults to false.
                type: boolean
              allow:
                #0.3 nullable: true
                description: >-
                  The allowed destinations. The policies of a workload add up, and other TCP
                  connections that leave the mesh are refused. Defaults to [].
                items:
                  #0.3 x-kubernetes-preserve-unknown-fields: true
                  properties:
                    cidrs:
                      #0.3 nullable: true
                      description: These networks, under any name.
                      items:
                        type: string
                      maxItems: 256
                      minItems: 1
                      type: array
                    hosts:
                      #0.3 nullable: true
                      description: >-
                        The addresses that DNS returns for these names; *.a.b matches all subdomains of
                        a.b.
                      items:
                        type: string
                      maxItems: 256
                      minItems: 1
                      type: array
                    ports:
                      #0.3 nullable: true
                      description: Their TCP ports. Defaults to all.
                      items:
                        maximum: 65535
                        minimum: 1
                        type: integer
                      maxItems: 64
                      minItems: 1
                      type: array
                    via:
                      #0.3 nullable: true
                      description: >-
                        Sends the connections to the same port of this service, which exit proxies
                        serve.
                      type: string
                  type: object
                maxItems: 256
                minItems: 0
                type: array
              mode:
                #0.3 nullable: true
                description: >-
                  With dry-run, connections are only reported, by `causeway egress list`.
                  Defaults to "enforce".
                enum:
                - enforce
                - dry-run
                type: string
              namespaces:
                #0.3 nullable: true
                #0.3 x-kubernetes-preserve-unknown-fields: true
                description: Limits a platform policy to the workloads of some namespaces.
                properties:
                  exclude:
                    #0.3 nullable: true
                    description: Leaves out these.
                    items:
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                  include:
                    #0.3 nullable: true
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
                #0.3 nullable: true
                description: >-
                  The workloads that it restricts, in the policy's namespace. Defaults to all of
                  them.
                items:
                  type: string
                maxItems: 64
                minItems: 1
                type: array
              tier:
                #0.3 nullable: true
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
