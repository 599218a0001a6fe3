variable "compartment_id" {
  description = "The OCID of the compartment for the Kubernetes cluster."
  type        = string
}

variable "name" {
  description = "The name of the cluster, in the mesh and in OKE."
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

variable "vcn" {
  description = <<-EOT
    The VCN, unused IPv4 ranges in it for the API server and for load balancers, and the route table
    and the security list of its subnets.
  EOT
  type = object({
    id                 = string
    endpoint_cidr      = string
    load_balancer_cidr = optional(string)
    route_table_id     = string
    security_list_id   = string
  })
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
    Whether the API server and the nodes have public addresses. OCI chooses those of nodes, so they
    are not reserved.
  EOT
  type        = bool
}

variable "kubernetes_version" {
  description = <<-EOT
    The version of Kubernetes, such as v1.34.1. `oci ce cluster-options get --cluster-option-id all`
    lists those that OKE offers.
  EOT
  type        = string

  validation {
    condition     = can(regex("^v1\\.(29|[3-9][0-9])\\.[0-9]+$", var.kubernetes_version))
    error_message = "Expected v1.29 or later, such as v1.34.1."
  }
}

variable "gateways" {
  description = "The number of gateways. Each needs its own node."
  type        = number
  default     = 3

  validation {
    condition     = var.gateways >= 2 && var.gateways <= 9 && floor(var.gateways) == var.gateways
    error_message = "Expected a number from 2 to 9."
  }
}

variable "nodes" {
  description = "The number of nodes, at least one per gateway."
  type        = number
  default     = 3

  validation {
    condition     = var.nodes >= var.gateways
    error_message = "Each gateway needs a node of its own: give at least as many nodes as gateways."
  }
}

variable "shape" {
  description = "The shape of the nodes. It must be x86-64."
  type        = string
  default     = "VM.Standard.E5.Flex"
}

variable "ocpus" {
  description = "OCPUs of each node."
  type        = number
  default     = 2
}

variable "memory_in_gbs" {
  description = "Memory of each node in GB."
  type        = number
  default     = 16
}

variable "operators" {
  description = <<-EOT
    The IPv4 ranges that may connect to the API server. Terraform needs access, too, to install the
    chart.
  EOT
  type        = list(string)
}

variable "chart" {
  description = <<-EOT
    Where deploy/publish has pushed the Helm chart, such as { repository =
    "oci://iad.ocir.io/NAMESPACE/mesh" }; its version, by default the newest one; and more values as
    YAML documents.
  EOT
  type = object({
    repository = string
    version    = optional(string)
    values     = optional(list(string), [])
  })
}

variable "registry_login" {
  description = <<-EOT
    The login for a private registry with the chart and its image. For OCIR: NAMESPACE/USER and an
    auth token. It is stored in the Terraform state.
  EOT
  type        = object({ username = string, password = string })
  default     = null
  sensitive   = true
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
