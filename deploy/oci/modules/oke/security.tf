resource "oci_core_network_security_group" "endpoint" {
  compartment_id = var.compartment_id
  vcn_id         = var.vcn.id
  display_name   = "${var.name}-kubernetes-api"
}

resource "oci_core_network_security_group" "nodes" {
  compartment_id = var.compartment_id
  vcn_id         = var.vcn.id
  display_name   = "${var.name}-nodes"
}

resource "oci_core_network_security_group_security_rule" "endpoint" {
  for_each = merge(
    {
      for range in var.operators : range => {
        source      = range
        type        = "CIDR_BLOCK"
        port        = 6443
        description = "Operators"
      }
    },
    {
      for port in [6443, 12250] : "nodes-${port}" => {
        source      = oci_core_network_security_group.nodes.id
        type        = "NETWORK_SECURITY_GROUP"
        port        = port
        description = "Nodes"
      }
    },
  )

  network_security_group_id = oci_core_network_security_group.endpoint.id
  description               = each.value.description
  direction                 = "INGRESS"
  source                    = each.value.source
  source_type               = each.value.type
  protocol                  = "6"

  tcp_options {
    destination_port_range {
      min = each.value.port
      max = each.value.port
    }
  }
}

resource "oci_core_network_security_group_security_rule" "nodes" {
  for_each = {
    "API server" = oci_core_network_security_group.endpoint.id
    "Nodes"      = oci_core_network_security_group.nodes.id
  }

  network_security_group_id = oci_core_network_security_group.nodes.id
  description               = each.key
  direction                 = "INGRESS"
  source                    = each.value
  source_type               = "NETWORK_SECURITY_GROUP"
  protocol                  = "all"
}
