data "oci_containerengine_cluster_kube_config" "this" {
  cluster_id = oci_containerengine_cluster.this.id
}

output "api" {
  description = <<-EOT
    How to reach the API server: its URL, its certificate authority in Base64, and the command that
    prints a token.
  EOT
  value = {
    host = "https://${var.public_addresses ? oci_containerengine_cluster.this.endpoints[0].public_endpoint : oci_containerengine_cluster.this.endpoints[0].private_endpoint}"
    ca   = yamldecode(data.oci_containerengine_cluster_kube_config.this.content).clusters[0].cluster["certificate-authority-data"]
    exec = {
      command = "oci"
      args    = ["ce", "cluster", "generate-token", "--cluster-id", oci_containerengine_cluster.this.id, "--region", var.region]
    }
  }
}
