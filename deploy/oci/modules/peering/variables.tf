variable "compartment_id" {
  description = "The OCID of the compartment for the remote peering connections."
  type        = string
}

variable "requestor" {
  description = <<-EOT
    The DRG of the region that creates the connection, and the name of the cluster there.
  EOT
  type        = object({ name = string, drg_id = string })
}

variable "acceptor" {
  description = <<-EOT
    The DRG of the other region, the name of the cluster there, and the region, such as
    us-phoenix-1.
  EOT
  type        = object({ name = string, drg_id = string, region = string })
}
