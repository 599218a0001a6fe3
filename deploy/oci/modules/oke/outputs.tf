data "oci_containerengine_cluster_kube_config" "this" {
  cluster_id = oci_containerengine_cluster.this.id
}

locals {
  kubeconfig = yamldecode(data.oci_containerengine_cluster_kube_config.this.content)
  api_endpoint = (
    var.public_addresses
    ? oci_containerengine_cluster.this.endpoints[0].public_endpoint
    : oci_containerengine_cluster.this.endpoints[0].private_endpoint
  )
}

output "api" {
  description = <<-EOT
    How to reach the API server: its URL, its certificate authority in Base64, and the command that
    prints a token.
  EOT
  value = {
    host = "https://${local.api_endpoint}"
    ca   = local.kubeconfig.clusters[0].cluster["certificate-authority-data"]
    exec = {
      command = "oci"
      args = [
        "ce", "cluster", "generate-token",
        "--cluster-id", oci_containerengine_cluster.this.id,
        "--region", var.region,
      ]
    }
  }
}
