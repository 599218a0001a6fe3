output "addresses" {
  description = "The address of each gateway for other clusters."
  value = tomap(
    var.public_addresses
    ? { for name, address in oci_core_public_ip.gateway : name => address.ip_address }
    : local.addresses
  )
}

output "backups_bucket" {
  description = "The Object Storage bucket with the backups."
  value       = oci_objectstorage_bucket.backups.name
}

output "seal_key_secret_id" {
  description = <<-EOT
    The OCID of the secret that the seal key comes from. Without it backups cannot be restored.
  EOT
  value       = local.seal_key_secret_id
}
