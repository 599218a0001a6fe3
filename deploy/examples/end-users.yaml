# Authorizes requests to orders.shop by end-user token: `causeway apply -f end-users.yaml`. This
# example uses Keycloak. For another issuer, take `issuer` and `jwks_uri` from
# https://ISSUER/.well-known/openid-configuration.
apiVersion: causeway/v1
kind: AccessPolicy
metadata:
  name: orders-users.shop
spec:
  service: orders.shop
  jwt:
    - issuer: https://login.example.org/realms/shop
      audiences: [orders]
      jwksUri: https://login.example.org/realms/shop/protocol/openid-connect/certs
  rules:
    # Every signed-in user may read the catalog.
    - action: allow
      to: [{ methods: [GET], paths: [/catalogue/*] }]
      when: { claims: { sub: ["*"] } }
    # A nested claim: {"realm_access": {"roles": ["support", ...]}}
    - action: allow
      when:
        claims:
          realm_access[roles]: [support, admin]
