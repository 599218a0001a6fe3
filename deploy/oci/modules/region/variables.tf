variable "tenancy_id" {
  description = "The OCID of the tenancy."
  type        = string
}

variable "compartment_id" {
  description = "The OCID of the compartment for everything that is created."
  type        = string
}

variable "cluster" {
  description = "The name of the cluster in the mesh, such as iad. It cannot be changed later."
  type        = string

  validation {
    condition     = can(regex("^[a-z]([-a-z0-9]{0,30}[a-z0-9])?$", var.cluster))
    error_message = <<-EOT
      Expected a name of at most 32 lower-case letters, digits and hyphens that begins with a
      letter, such as iad.
    EOT
  }
}

variable "defaults" {
  description = "The release whose default behavior to use: 0.3 for new clusters. null: 0.2."
  type        = string
  default     = null

  validation {
    condition     = var.defaults == null ? true : contains(["0.2", "0.3"], var.defaults)
    error_message = "Expected 0.2 or 0.3."
  }
}

variable "trust_domain" {
  description = <<-EOT
    The SPIFFE trust domain of the cluster. null: generated. It cannot be changed later.
  EOT
  type        = string
  default     = null

  validation {
    condition = (
      var.trust_domain == null ? true : can(regex("^[a-z0-9._-]{1,255}$", var.trust_domain))
    )
    error_message = "Expected a name such as iad.example.org."
  }
}

variable "region" {
  description = "The region, such as us-ashburn-1."
  type        = string

  validation {
    condition     = can(regex("^[a-z]+(-[a-z]+)+-[0-9]+$", var.region))
    error_message = "Expected the identifier of a region, such as us-ashburn-1."
  }
}

variable "platform" {
  description = <<-EOT
    Where gateways run: "instances", or "oke" (a Kubernetes cluster with the Causeway chart).
  EOT
  type        = string
  default     = "instances"

  validation {
    condition     = contains(["instances", "oke"], var.platform)
    error_message = "Expected \"instances\" or \"oke\"."
  }
}

variable "interconnect" {
  description = <<-EOT
    How gateways reach those of other regions: "internet" (over public addresses), or "drg" (over
    private ones, with the peering module).
  EOT
  type        = string
  default     = "internet"
}

variable "cidr" {
  description = <<-EOT
    The IPv4 range of the VCN, /16 to /20. Regions that are connected by a DRG need ranges that do
    not overlap.
  EOT
  type        = string
}

variable "peers" {
  description = <<-EOT
    The ranges that may reach the overlay port from outside the VCN: the outputs `gateways` of the
    other regions, merged.
  EOT
  type        = map(string)
  default     = {}
}

variable "peer_vcns" {
  description = "The IPv4 ranges of the VCNs of the other regions, for interconnect = \"drg\"."
  type        = list(string)
  default     = []
}

variable "operators" {
  description = <<-EOT
    The IPv4 ranges that may connect to the gateways over SSH, or to the API server of Kubernetes.
  EOT
  type        = list(string)
  default     = []
}

variable "gateways" {
  description = "The number of gateways. Three tolerate one failure, five tolerate two."
  type        = number
  default     = 3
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
    For platform = "instances": the variables of that module with these names. Only ssh_public_key
    is required.
  EOT
  type = object({
    ssh_public_key     = string
    shape              = optional(string, "VM.Standard.E5.Flex")
    ocpus              = optional(number, 2)
    memory_in_gbs      = optional(number, 8)
    image_id           = optional(string)
    vault              = optional(object({ id = string, key_id = string }))
    seal_key_secret_id = optional(string)
  })
  default = null

  validation {
    condition     = var.platform != "instances" || (var.instances != null && var.package != null)
    error_message = "platform = \"instances\" needs the variables instances and package."
  }
}

variable "oke" {
  description = <<-EOT
    For platform = "oke": the variables of that module with these names. Only kubernetes_version and
    chart are required.
  EOT
  type = object({
    kubernetes_version = string
    chart = object({
      repository = string
      version    = optional(string)
      values     = optional(list(string), [])
    })
    nodes         = optional(number, 3)
    shape         = optional(string, "VM.Standard.E5.Flex")
    ocpus         = optional(number, 2)
    memory_in_gbs = optional(number, 16)
  })
  default = null

  validation {
    condition     = var.platform != "oke" || var.oke != null
    error_message = "platform = \"oke\" needs the variable oke."
  }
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
  description = <<-EOT
    The federation that the cluster creates, or joins with federation_invitation. The attributes
    are the fields of a Federation document. merge_namespaces = ["*"] means all.
  EOT
  type = object({
    name             = optional(string, "fleet")
    create           = optional(bool, false)
    labels           = optional(map(string), {})
    existing_exports = optional(string, "hold")
    merge_namespaces = optional(list(string), [])
    refuse           = optional(list(string), [])
  })
  default = null

  validation {
    condition     = contains(["share", "hold"], try(var.federation.existing_exports, "hold"))
    error_message = "Expected \"share\" or \"hold\" for existing_exports."
  }

  validation {
    condition = can(
      regex("^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$", try(var.federation.name, "fleet"))
    )
    error_message = "Expected a name of lower-case letters, digits and hyphens, such as fleet."
  }
}

variable "federation_invitation" {
  description = <<-EOT
    The output of `causeway federation invite`. It is only needed until the cluster has joined.
  EOT
  type        = string
  default     = null
  sensitive   = true

  validation {
    condition     = var.federation_invitation == null || !try(var.federation.create, true)
    error_message = "An invitation needs the variable federation, without create."
  }
}
