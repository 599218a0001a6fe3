resource "oci_core_network_security_group" "gateways" {
  compartment_id = var.compartment_id
  vcn_id         = oci_core_vcn.this.id
  display_name   = "${var.name}-gateways"
}

# Takes the rules for TCP if the first group has no room for them.
resource "oci_core_network_security_group" "gateways_tcp" {
  compartment_id = var.compartment_id
  vcn_id         = oci_core_vcn.this.id
  display_name   = "${var.name}-gateways-tcp"
}

locals {
  overlay_port  = 7443
  overlay_peers = merge({ vcn = var.cidr }, var.overlay_peers)

  # A group has at most 120 rules.
  fits_one_group = 3 * length(local.overlay_peers) <= 120
}

# Stateless, because a busy gateway has more flows than OCI can track. The security list allows the
# few connections that a gateway opens itself.
resource "oci_core_network_security_group_security_rule" "overlay_requests" {
  for_each = local.overlay_peers

  network_security_group_id = oci_core_network_security_group.gateways.id
  description               = "Overlay from ${each.key}"
  direction                 = "INGRESS"
  source                    = each.value
  source_type               = "CIDR_BLOCK"
  protocol                  = "17"
  stateless                 = true

  udp_options {
    destination_port_range {
      min = local.overlay_port
      max = local.overlay_port
    }
  }
}

resource "oci_core_network_security_group_security_rule" "overlay_responses" {
  for_each = local.fits_one_group ? local.overlay_peers : { all = "0.0.0.0/0" }

  network_security_group_id = oci_core_network_security_group.gateways.id
  description               = "Overlay to ${each.key}"
  direction                 = "EGRESS"
  destination               = each.value
  destination_type          = "CIDR_BLOCK"
  protocol                  = "17"
  stateless                 = true

  udp_options {
    source_port_range {
      min = local.overlay_port
      max = local.overlay_port
    }
  }
}

resource "oci_core_network_security_group_security_rule" "overlay_tcp" {
  for_each = contains(var.overlay_protocols, "tcp") ? local.overlay_peers : {}

  network_security_group_id = (
    local.fits_one_group
    ? oci_core_network_security_group.gateways.id
    : oci_core_network_security_group.gateways_tcp.id
  )
  description = "Overlay over TCP from ${each.key}"
  direction   = "INGRESS"
  source      = each.value
  source_type = "CIDR_BLOCK"
  protocol    = "6"

  tcp_options {
    destination_port_range {
      min = local.overlay_port
      max = local.overlay_port
    }
  }
}
