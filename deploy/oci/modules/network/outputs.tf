output "vcn_id" {
  description = "The OCID of the VCN."
  value       = oci_core_vcn.this.id
}

output "subnets" {
  description = "The subnet of each availability domain, by its short name, such as AD-1."
  value = {
    for zone, subnet in oci_core_subnet.this : zone => {
      id                  = subnet.id
      cidr                = subnet.cidr_block
      availability_domain = subnet.availability_domain
    }
  }
}

output "route_table_id" {
  description = "The OCID of the route table of the subnets."
  value       = oci_core_route_table.this.id
}

output "security_list_id" {
  description = "The OCID of the security list of the subnets."
  value       = oci_core_security_list.this.id
}

output "gateways_nsg_id" {
  description = "The OCID of the network security group that opens the overlay port."
  value       = oci_core_network_security_group.gateways.id
}

output "gateways_tcp_nsg_id" {
  description = "The OCID of the group that opens it for TCP, if there are more than 39 peers."
  value       = oci_core_network_security_group.gateways_tcp.id
}

output "drg_id" {
  description = "The OCID of the dynamic routing gateway, or null without one."
  value       = one(oci_core_drg.this[*].id)
}
