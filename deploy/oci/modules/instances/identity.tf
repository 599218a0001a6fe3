# Matches only these gateways, not other instances of the compartment. IAM resources are created in
# the home region.
resource "oci_identity_dynamic_group" "gateways" {
  provider = oci.home

  compartment_id = var.tenancy_id
  name           = "causeway-${var.name}-gateways"
  description    = "Gateways of Causeway cluster ${var.name}"
  matching_rule = format("ANY {%s}", join(", ", [
    for name in sort(keys(local.gateways)) : "instance.id = '${oci_core_instance.gateway[name].id}'"
  ]))
}

locals {
  subject = "Allow dynamic-group ${oci_identity_dynamic_group.gateways.name} to"
  scope   = "in compartment id ${var.compartment_id} where"
}

resource "oci_identity_policy" "gateways" {
  provider = oci.home

  compartment_id = var.compartment_id
  name           = "causeway-${var.name}-gateways"
  description    = "What gateways of Causeway cluster ${var.name} need"

  statements = [
    join(" ", [
      "${local.subject} read secret-bundles ${local.scope}",
      "any {target.secret.id = '${local.seal_key_secret_id}',",
      "target.secret.id = '${oci_vault_secret.federation.id}',",
      "target.secret.id = '${oci_vault_secret.credential.id}'}",
    ]),
    join(" ", [
      "${local.subject} use secrets ${local.scope}",
      "any {target.secret.id = '${local.seal_key_secret_id}',",
      "target.secret.id = '${oci_vault_secret.credential.id}'}",
    ]),
    # Gateways can neither overwrite nor delete backups.
    join(" ", [
      "${local.subject} manage objects ${local.scope}",
      "all {target.bucket.name = '${oci_objectstorage_bucket.backups.name}',",
      "any {request.permission = 'OBJECT_CREATE', request.permission = 'OBJECT_INSPECT',",
      "request.permission = 'OBJECT_READ'}}",
    ]),
    # Lets a gateway look up its public address.
    "${local.subject} read virtual-network-family in compartment id ${var.compartment_id}",
  ]
}
