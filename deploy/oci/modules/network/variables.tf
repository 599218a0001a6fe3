variable "compartment_id" {
  description = "The OCID of the compartment for the network."
  type        = string
}

variable "name" {
  description = "The name of the cluster. Display names begin with it."
  type        = string
}

variable "cidr" {
  description = <<-EOT
    The IPv4 range of the VCN, /16 to /20. Regions that are connected by a DRG need ranges that do
    not overlap.
  EOT
  type        = string

  validation {
    condition = can(cidrhost(var.cidr, 0)) && try(
      tonumber(split("/", var.cidr)[1]) >= 16 && tonumber(split("/", var.cidr)[1]) <= 20,
      false,
    )
    error_message = "Expected an IPv4 range of /16 to /20, such as 10.1.0.0/16."
  }
}

variable "interconnect" {
  description = <<-EOT
    How gateways reach other regions: "internet" (the subnets are public), or "drg" (the subnets are
    private, and the VCN has a dynamic routing gateway).
  EOT
  type        = string

  validation {
    condition     = contains(["internet", "drg"], var.interconnect)
    error_message = "Expected \"internet\" or \"drg\"."
  }
}

variable "overlay_peers" {
  description = <<-EOT
    The ranges that may reach the overlay port from outside the VCN: a name for each range, such as
    { phx-1 = "203.0.113.7/32" }. Names must be known at plan time; ranges need not be.
  EOT
  type        = map(string)
  default     = {}

  validation {
    condition     = length(var.overlay_peers) <= 118
    error_message = <<-EOT
      There are ${length(var.overlay_peers)} peers, but the security groups have room for 118: give
      ranges that cover several gateways.
    EOT
  }
}

variable "overlay_protocols" {
  description = <<-EOT
    The protocols to open port 7443 for. UDP is required, because it carries the overlay. TCP is the
    fallback for networks that block UDP: see docs/wan.md.
  EOT
  type        = set(string)
  default     = ["udp", "tcp"]

  validation {
    condition = (
      contains(var.overlay_protocols, "udp")
      && length(setsubtract(var.overlay_protocols, ["udp", "tcp"])) == 0
    )
    error_message = "Expected [\"udp\"] or [\"udp\", \"tcp\"]."
  }
}

variable "peer_vcns" {
  description = "The IPv4 ranges of the VCNs that are reached through the DRG."
  type        = list(string)
  default     = []
}
