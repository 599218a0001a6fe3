# OKE adds and removes the rules for TCP load balancers. Rules for UDP are added by hand.
resource "oci_core_security_list" "load_balancers" {
  count = var.vcn.load_balancer_cidr == null ? 0 : 1

  compartment_id = var.compartment_id
  vcn_id         = var.vcn.id
  display_name   = "${var.name}-load-balancers"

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

  lifecycle {
    ignore_changes = [ingress_security_rules, egress_security_rules]
  }
}

resource "oci_core_subnet" "load_balancers" {
  count = length(oci_core_security_list.load_balancers)

  compartment_id             = var.compartment_id
  vcn_id                     = var.vcn.id
  display_name               = "${var.name}-load-balancers"
  cidr_block                 = var.vcn.load_balancer_cidr
  dns_label                  = "lb"
  route_table_id             = var.vcn.route_table_id
  security_list_ids          = oci_core_security_list.load_balancers[*].id
  prohibit_public_ip_on_vnic = !var.public_addresses
}

resource "oci_core_network_security_group_security_rule" "load_balancers" {
  count = length(oci_core_subnet.load_balancers)

  network_security_group_id = oci_core_network_security_group.nodes.id
  description               = "Load balancers"
  direction                 = "INGRESS"
  source                    = var.vcn.load_balancer_cidr
  source_type               = "CIDR_BLOCK"
  protocol                  = "all"
}
