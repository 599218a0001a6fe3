locals {
  zones = sort(keys(var.subnets))

  # Spread gateways over availability domains first, then over fault domains. In a region with one
  # availability domain, the fault domains are the zones.
  gateways = {
    for index in range(var.gateways) : "${var.name}-${index + 1}" => {
      index        = index
      subnet       = var.subnets[local.zones[index % length(local.zones)]]
      fault_domain = "FAULT-DOMAIN-${floor(index / length(local.zones)) % 3 + 1}"
      zone = (
        length(local.zones) > 1 ? local.zones[index % length(local.zones)] : "FD-${index % 3 + 1}"
      )
    }
  }
  # Fixed addresses, so that a replaced gateway keeps its address.
  addresses = {
    for name, gateway in local.gateways :
    name => cidrhost(gateway.subnet.cidr, 10 + floor(gateway.index / length(local.zones)))
  }
}

data "oci_core_images" "ubuntu" {
  count = var.image_id == null ? 1 : 0

  compartment_id           = var.compartment_id
  operating_system         = "Canonical Ubuntu"
  operating_system_version = "24.04"
  shape                    = var.shape
  sort_by                  = "TIMECREATED"
  sort_order               = "DESC"
}

resource "oci_core_instance" "gateway" {
  for_each = local.gateways

  compartment_id      = var.compartment_id
  availability_domain = each.value.subnet.availability_domain
  fault_domain        = each.value.fault_domain
  display_name        = each.key
  shape               = var.shape

  shape_config {
    ocpus         = var.ocpus
    memory_in_gbs = var.memory_in_gbs
  }

  source_details {
    source_type = "image"
    source_id   = coalesce(var.image_id, one(data.oci_core_images.ubuntu[*].images[0].id))
  }

  create_vnic_details {
    subnet_id        = each.value.subnet.id
    private_ip       = local.addresses[each.key]
    assign_public_ip = false
    nsg_ids = concat(
      [var.nsg_id, oci_core_network_security_group.administration.id], var.further_nsg_ids
    )
  }

  instance_options {
    are_legacy_imds_endpoints_disabled = true
  }

  metadata = {
    ssh_authorized_keys = var.ssh_public_key
    user_data           = base64encode("#cloud-config\n${jsonencode(local.cloud_config[each.key])}")
  }

  lifecycle {
    # A new image or package must not replace all gateways at once.
    ignore_changes = [metadata, source_details]
  }
}

data "oci_core_private_ips" "gateway" {
  for_each = var.public_addresses ? oci_core_instance.gateway : {}

  subnet_id  = local.gateways[each.key].subnet.id
  ip_address = each.value.private_ip
}

resource "oci_core_public_ip" "gateway" {
  for_each = var.public_addresses ? local.gateways : {}

  compartment_id = var.compartment_id
  display_name   = each.key
  lifetime       = "RESERVED"
  private_ip_id  = data.oci_core_private_ips.gateway[each.key].private_ips[0].id
}
