# Lets cloud instances join with their signed instance identity instead of join tokens. See
# docs/virtual-machines.md. Keep only the documents for the clouds that you use.
apiVersion: causeway/v1
kind: Attestor
metadata:
  name: oci
spec:
  oci:
    # The root certificates of the instances' regions.
    certificateAuthority: |
      -----BEGIN CERTIFICATE-----
      MII...
      -----END CERTIFICATE-----
  # Which instances may join, their identity (NAMESPACE/ACCOUNT), and which services they may serve.
  # `services` defaults to all services of that namespace.
  allow:
    - tenancy: ocid1.tenancy.oc1..aaaa
      compartment: ocid1.compartment.oc1..bbbb
      identity: shop/payments
      services: [payments.shop]
---
apiVersion: causeway/v1
kind: Attestor
metadata:
  name: aws
spec:
  aws:
    # The certificates of the instances' regions for the "base64-encoded signature" (RSA).
    certificates: |
      -----BEGIN CERTIFICATE-----
      MII...
      -----END CERTIFICATE-----
    # How long after its start an instance may join.
    maxAge: 1h
  allow:
    - account: "123456789012"
      region: eu-central-1
      identity: shop/payments
      services: [payments.shop]
---
apiVersion: causeway/v1
kind: Attestor
metadata:
  name: gcp
spec:
  gcp: {}
  allow:
    - project: acme-shop
      serviceAccount: payments@acme-shop.iam.gserviceaccount.com
      identity: shop/payments
      services: [payments.shop]
---
apiVersion: causeway/v1
kind: Attestor
metadata:
  name: azure
spec:
  azure:
    # Contains the tenant id.
    issuer: https://sts.windows.net/00000000-0000-0000-0000-000000000000/
    # The URI of an application that is registered in the tenant.
    audience: api://causeway
  allow:
    - subscription: 11111111-1111-1111-1111-111111111111
      resourceGroup: shop
      identity: shop/payments
      services: [payments.shop]
