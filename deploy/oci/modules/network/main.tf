data "oci_identity_availability_domains" "this" {
  compartment_id = var.compartment_id
}

locals {
  is_public = var.interconnect == "internet"

  # "Uocm:PHX-AD-1" becomes "AD-1". OCI returns the domains in any order.
  domains = {
    for domain in data.oci_identity_availability_domains.this.availability_domains :
    regex("AD-[0-9]+$", domain.name) => domain.name
  }
  zones = sort(keys(local.domains))
}

resource "oci_core_vcn" "this" {
  compartment_id = var.compartment_id
  display_name   = var.name
  cidr_blocks    = [var.cidr]
  dns_label      = substr("vcn${replace(var.name, "-", "")}", 0, 15)
}

resource "oci_core_internet_gateway" "this" {
  count = local.is_public ? 1 : 0

  compartment_id = var.compartment_id
  vcn_id         = oci_core_vcn.this.id
  display_name   = var.name
}

resource "oci_core_nat_gateway" "this" {
  count = local.is_public ? 0 : 1

  compartment_id = var.compartment_id
  vcn_id         = oci_core_vcn.this.id
  display_name   = var.name
}

data "oci_core_services" "this" {
  filter {
    name   = "name"
    values = ["All .* Services In Oracle Services Network"]
    regex  = true
  }
}

resource "oci_core_service_gateway" "this" {
  count = local.is_public ? 0 : 1

  compartment_id = var.compartment_id
  vcn_id         = oci_core_vcn.this.id
  display_name   = var.name

  services {
    service_id = data.oci_core_services.this.services[0].id
  }
}

resource "oci_core_drg" "this" {
  count = local.is_public ? 0 : 1

  compartment_id = var.compartment_id
  display_name   = var.name
}

resource "oci_core_drg_attachment" "this" {
  count = local.is_public ? 0 : 1

  drg_id       = oci_core_drg.this[0].id
  display_name = var.name

  network_details {
    id   = oci_core_vcn.this.id
    type = "VCN"
  }
}

resource "oci_core_route_table" "this" {
  compartment_id = var.compartment_id
  vcn_id         = oci_core_vcn.this.id
  display_name   = var.name

  route_rules {
    destination      = "0.0.0.0/0"
    destination_type = "CIDR_BLOCK"
    network_entity_id = (
      local.is_public ? oci_core_internet_gateway.this[0].id : oci_core_nat_gateway.this[0].id
    )
  }

  dynamic "route_rules" {
    for_each = oci_core_service_gateway.this

    content {
      destination       = data.oci_core_services.this.services[0].cidr_block
      destination_type  = "SERVICE_CIDR_BLOCK"
      network_entity_id = route_rules.value.id
    }
  }

  dynamic "route_rules" {
    for_each = local.is_public ? [] : var.peer_vcns

    content {
      destination       = route_rules.value
      destination_type  = "CIDR_BLOCK"
      network_entity_id = oci_core_drg.this[0].id
    }
  }

  # A route to a DRG needs the attachment.
  depends_on = [oci_core_drg_attachment.this]
}

# Ports are opened by network security groups. This list replaces the VCN's default one, which opens
# SSH to everyone.
resource "oci_core_security_list" "this" {
  compartment_id = var.compartment_id
  vcn_id         = oci_core_vcn.this.id
  display_name   = var.name

  egress_security_rules {
    destination = "0.0.0.0/0"
    protocol    = "all"
  }

  ingress_security_rules {
    description = "Path MTU discovery"
    source      = "0.0.0.0/0"
    protocol    = "1"

    icmp_options {
      type = 3
      code = 4
    }
  }
}

resource "oci_core_subnet" "this" {
  for_each = local.domains

  compartment_id             = var.compartment_id
  vcn_id                     = oci_core_vcn.this.id
  availability_domain        = each.value
  display_name               = "${var.name}-${lower(each.key)}"
  cidr_block                 = cidrsubnet(var.cidr, 4, index(local.zones, each.key))
  dns_label                  = lower(replace(each.key, "-", ""))
  route_table_id             = oci_core_route_table.this.id
  security_list_ids          = [oci_core_security_list.this.id]
  prohibit_public_ip_on_vnic = !local.is_public
}
