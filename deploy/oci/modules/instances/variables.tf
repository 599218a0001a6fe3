variable "tenancy_id" {
  description = "The OCID of the tenancy, which holds the dynamic group of the gateways."
  type        = string
}

variable "compartment_id" {
  description = "The OCID of the compartment for all other resources."
  type        = string
}

variable "name" {
  description = "The name of the cluster."
  type        = string
}

variable "defaults" {
  description = "The release whose default behavior to use: 0.3 for new clusters. null: 0.2."
  type        = string
  default     = null
}

variable "trust_domain" {
  description = <<-EOT
    The SPIFFE trust domain of the cluster. null: generated. It cannot be changed later.
  EOT
  type        = string
  default     = null
}

variable "region" {
  description = "The region, such as us-ashburn-1."
  type        = string
}

variable "vcn_id" {
  description = "The OCID of the VCN."
  type        = string
}

variable "subnets" {
  description = "The subnet of each availability domain, as the network module returns them."
  type        = map(object({ id = string, cidr = string, availability_domain = string }))
}

variable "further_nsg_ids" {
  description = "The OCIDs of up to three more network security groups."
  type        = list(string)
  default     = []
}

variable "nsg_id" {
  description = "The OCID of the network security group that opens the overlay port."
  type        = string
}

variable "public_addresses" {
  description = <<-EOT
    Whether gateways have reserved public addresses. Otherwise other clusters reach them at their
    private ones.
  EOT
  type        = bool
}

variable "gateways" {
  description = "The number of gateways. Three tolerate one failure, five tolerate two."
  type        = number
  default     = 3

  validation {
    condition     = var.gateways >= 2 && var.gateways <= 9 && floor(var.gateways) == var.gateways
    error_message = "Expected a number from 2 to 9."
  }
}

variable "shape" {
  description = "The shape of the instances. Its architecture must match the package."
  type        = string
  default     = "VM.Standard.E5.Flex"
}

variable "ocpus" {
  description = "OCPUs of each instance. The network bandwidth grows with them."
  type        = number
  default     = 2
}

variable "memory_in_gbs" {
  description = "Memory of each instance in GB."
  type        = number
  default     = 8
}

variable "image_id" {
  description = <<-EOT
    The OCID of an Ubuntu image. null: the newest Ubuntu 24.04 of Oracle for the shape.
  EOT
  type        = string
  default     = null
}

variable "package" {
  description = <<-EOT
    Where the Debian package comes from: either its URL (a pre-authenticated request of Object
    Storage, for example) and its SHA-256, or an APT repository as a line of sources.list, such as
    "deb [trusted=yes] http://10.0.0.5/apt ./".
  EOT
  type = object({
    url        = optional(string, "")
    sha256     = optional(string, "")
    repository = optional(string, "")
  })
  sensitive = true

  validation {
    condition = (
      var.package.repository == ""
      ? (
        can(regex("^https?://[^'[:space:]]+$", var.package.url))
        && can(regex("^[0-9a-f]{64}$", var.package.sha256))
      )
      : var.package.url == "" && can(regex("^deb [^'\n]+$", var.package.repository))
    )
    error_message = "Expected url and sha256, or repository alone."
  }
}

variable "ssh_public_key" {
  description = "The SSH key for the user ubuntu."
  type        = string
}

variable "operators" {
  description = "The IPv4 ranges that may connect to the gateways over SSH."
  type        = list(string)
  default     = []

  validation {
    condition     = alltrue([for range in var.operators : can(cidrhost(range, 0))])
    error_message = "Expected ranges such as 198.51.100.0/24."
  }
}

variable "vault" {
  description = <<-EOT
    An existing vault and the master key to encrypt secrets with. null: they are created. OCI keeps
    a deleted vault for at least seven days, and counts it against the limit.
  EOT
  type        = object({ id = string, key_id = string })
  default     = null
}

variable "seal_key_secret_id" {
  description = <<-EOT
    The OCID of a secret with the seal key, 64 hexadecimal digits. null: Vault generates it.
  EOT
  type        = string
  default     = null
}

variable "federation" {
  description = "The name and spec of the cluster's Federation document, without the token."
  type        = object({ name = string, spec = any })
  default     = null
}

variable "federation_invitation" {
  description = "The output of `causeway federation invite`."
  type        = string
  default     = null
  sensitive   = true
}
