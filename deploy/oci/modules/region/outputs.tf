output "gateways" {
  description = <<-EOT
    The IPv4 ranges from which the gateways of this region connect, by name. Pass them to the other
    regions as `peers`. The public addresses of OKE nodes change with the nodes, so for OKE this is
    0.0.0.0/0.
  EOT
  value = (
    var.platform == "instances"
    ? { for name, address in module.instances[0].addresses : name => "${address}/32" }
    : local.is_public ? { (var.cluster) = "0.0.0.0/0" }
    : { for zone, subnet in module.network.subnets : "${var.cluster}-${zone}" => subnet.cidr }
  )
}

output "addresses" {
  description = "With platform = \"instances\": the address of each gateway."
  value       = var.platform == "instances" ? module.instances[0].addresses : null
}

output "kubernetes_api" {
  description = "With platform = \"oke\": how to reach the API server."
  value       = var.platform == "oke" ? module.oke[0].api : null
}

output "backups_bucket" {
  description = "With platform = \"instances\": the Object Storage bucket with the backups."
  value       = var.platform == "instances" ? module.instances[0].backups_bucket : null
}

output "vcn_id" {
  description = "The OCID of the VCN, for your workloads."
  value       = module.network.vcn_id
}

output "subnets" {
  description = "The subnet of each availability domain, for your workloads."
  value       = module.network.subnets
}

output "drg_id" {
  description = <<-EOT
    With interconnect = "drg": the OCID of the dynamic routing gateway, for the peering module.
  EOT
  value       = module.network.drg_id
}
