resource "oci_kms_vault" "this" {
  count = var.vault == null ? 1 : 0

  compartment_id = var.compartment_id
  display_name   = var.name
  vault_type     = "DEFAULT"
}

# The name of a new vault's endpoint takes a while to resolve, and the provider does not retry that.
resource "time_sleep" "vault_dns" {
  count = var.vault == null ? 1 : 0

  create_duration = "3m"
  triggers        = { endpoint = oci_kms_vault.this[0].management_endpoint }
}

resource "oci_kms_key" "this" {
  count = var.vault == null ? 1 : 0

  compartment_id      = var.compartment_id
  display_name        = var.name
  management_endpoint = oci_kms_vault.this[0].management_endpoint
  protection_mode     = "SOFTWARE"

  key_shape {
    algorithm = "AES"
    length    = 32
  }

  depends_on = [time_sleep.vault_dns]
}

locals {
  vault = (
    var.vault == null
    ? { id = one(oci_kms_vault.this[*].id), key_id = one(oci_kms_key.this[*].id) }
    : var.vault
  )

  # A deleted secret's name stays reserved until OCI purges it.
  suffix = substr(var.vcn_id, -8, 8)
  seal_key_secret_id = (
    var.seal_key_secret_id == null ? one(oci_vault_secret.seal_key[*].id) : var.seal_key_secret_id
  )
}

# Vault generates the content, so it is not in the Terraform state.
resource "oci_vault_secret" "seal_key" {
  count = var.seal_key_secret_id == null ? 1 : 0

  compartment_id = var.compartment_id
  vault_id       = local.vault.id
  key_id         = local.vault.key_id
  secret_name    = "${var.name}-seal-key-${local.suffix}"
  description = (
    "Seals the key of the certificate authority of Causeway cluster ${var.name}"
  )
  enable_auto_generation = true

  secret_generation_context {
    generation_type     = "BYTES"
    generation_template = "BYTES_512"
  }
}

# The first gateway replaces the content, so the credential is not in the state either.
resource "oci_vault_secret" "credential" {
  compartment_id = var.compartment_id
  vault_id       = local.vault.id
  key_id         = local.vault.key_id
  secret_name    = "${var.name}-credential-${local.suffix}"
  description = (
    "Credential for the admin API of Causeway cluster ${var.name}, with which new gateways join"
  )

  secret_content {
    content_type = "BASE64"
    content      = base64encode("none")
  }

  lifecycle {
    ignore_changes = [secret_content]
  }
}

data "oci_objectstorage_namespace" "this" {
  compartment_id = var.compartment_id
}

resource "oci_objectstorage_bucket" "backups" {
  compartment_id = var.compartment_id
  namespace      = data.oci_objectstorage_namespace.this.namespace
  name           = "causeway-${var.name}-backups"
  access_type    = "NoPublicAccess"
}
