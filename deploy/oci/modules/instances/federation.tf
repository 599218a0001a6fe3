# Gateways read the document from Vault, because it can contain an invitation, and because instances
# do not follow changes to their cloud-init data.
resource "oci_vault_secret" "federation" {
  compartment_id = var.compartment_id
  vault_id       = local.vault.id
  key_id         = local.vault.key_id
  secret_name    = "${var.name}-federation-${local.suffix}"
  description    = "The Federation document of Causeway cluster ${var.name}"

  secret_content {
    content_type = "BASE64"
    content = base64encode(var.federation == null ? "none" : jsonencode({
      apiVersion = "causeway/v1"
      kind       = "Federation"
      metadata   = { name = var.federation.name }
      spec = merge(var.federation.spec, {
        token = var.federation_invitation == null ? null : trimspace(var.federation_invitation)
      })
    }))
  }
}
