variable "tenancy_id" {
  description = "The OCID of the tenancy."
  type        = string
}

variable "compartment_id" {
  description = "The OCID of the compartment for everything that is created."
  type        = string
}

variable "home_region" {
  description = "The home region of the tenancy, where IAM resources are created."
  type        = string
}

variable "first" {
  description = "One cluster: its name, its region, and the IPv4 range of its VCN."
  type        = object({ cluster = string, region = string, cidr = string })
  default     = { cluster = "iad", region = "us-ashburn-1", cidr = "10.1.0.0/16" }
}

variable "second" {
  description = "The other cluster."
  type        = object({ cluster = string, region = string, cidr = string })
  default     = { cluster = "phx", region = "us-phoenix-1", cidr = "10.2.0.0/16" }
}

variable "defaults" {
  description = "The release whose default behavior to use: 0.3 for new clusters. null: 0.2."
  type        = string
  default     = null
}

variable "platform" {
  description = "Where gateways run: \"instances\" or \"oke\"."
  type        = string
  default     = "instances"
}

variable "interconnect" {
  description = "How the regions are connected: \"internet\" or \"drg\"."
  type        = string
  default     = "internet"
}

variable "operators" {
  description = <<-EOT
    The IPv4 ranges that may connect over SSH, or to the API servers of Kubernetes, such as
    ["198.51.100.7/32"].
  EOT
  type        = list(string)
}

variable "package" {
  description = <<-EOT
    For platform = "instances": where the Debian package comes from. See the instances module.
  EOT
  type = object({
    url        = optional(string, "")
    sha256     = optional(string, "")
    repository = optional(string, "")
  })
  default   = null
  sensitive = true
}

variable "instances" {
  description = <<-EOT
    For platform = "instances": settings of the instances, such as { ssh_public_key = "ssh-ed25519
    ..." }. See the region module.
  EOT
  type        = any
  default     = null
}

variable "oke" {
  description = <<-EOT
    For platform = "oke": settings of the Kubernetes clusters, such as { kubernetes_version =
    "v1.34.1", chart = { repository = "oci://..." } }. See the region module.
  EOT
  type        = any
  default     = null
}

variable "registry_login" {
  description = <<-EOT
    For platform = "oke": the login for a private registry. See the oke module.
  EOT
  type        = object({ username = string, password = string })
  default     = null
  sensitive   = true
}

variable "federation" {
  description = "A federation that the first cluster creates and the second joins."
  type = object({
    name             = optional(string, "fleet")
    existing_exports = optional(string, "hold")
    merge_namespaces = optional(list(string), [])
  })
  default = null
}

variable "federation_invitation" {
  description = "The output of `causeway federation invite`."
  type        = string
  default     = null
  sensitive   = true
}
