resource "oci_core_subnet" "endpoint" {
  compartment_id             = var.compartment_id
  vcn_id                     = var.vcn.id
  display_name               = "${var.name}-kubernetes-api"
  cidr_block                 = var.vcn.endpoint_cidr
  dns_label                  = "api"
  route_table_id             = var.vcn.route_table_id
  security_list_ids          = [var.vcn.security_list_id]
  prohibit_public_ip_on_vnic = !var.public_addresses
}

resource "oci_containerengine_cluster" "this" {
  compartment_id     = var.compartment_id
  name               = var.name
  kubernetes_version = var.kubernetes_version
  vcn_id             = var.vcn.id
  # Basic clusters discard changes to their DNS. OKE can upgrade one, but not the reverse.
  type = local.has_new_defaults ? "ENHANCED_CLUSTER" : null

  cluster_pod_network_options {
    cni_type = "FLANNEL_OVERLAY"
  }

  endpoint_config {
    subnet_id            = oci_core_subnet.endpoint.id
    is_public_ip_enabled = var.public_addresses
    nsg_ids              = [oci_core_network_security_group.endpoint.id]
  }

  options {
    service_lb_subnet_ids = oci_core_subnet.load_balancers[*].id
  }

  lifecycle {
    # A change could replace the cluster. Services can name another subnet in an annotation.
    ignore_changes = [options[0].service_lb_subnet_ids]
  }
}

data "oci_containerengine_node_pool_option" "this" {
  compartment_id      = var.compartment_id
  node_pool_option_id = "all"
}

locals {
  # For example Oracle-Linux-8.10-2025.05.19-0-OKE-1.34.1-904. GPU and Arm images have an extra word
  # in their names.
  images = {
    for source in data.oci_containerengine_node_pool_option.this.sources :
    source.source_name => source.image_id
    if can(regex(
      "^Oracle-Linux-8[.0-9]*-[0-9.]+-[0-9]+-OKE-${trimprefix(var.kubernetes_version, "v")}-",
      source.source_name,
    ))
  }
}

resource "oci_containerengine_node_pool" "this" {
  compartment_id     = var.compartment_id
  cluster_id         = oci_containerengine_cluster.this.id
  name               = var.name
  kubernetes_version = var.kubernetes_version
  node_shape         = var.shape

  node_shape_config {
    ocpus         = var.ocpus
    memory_in_gbs = var.memory_in_gbs
  }

  node_source_details {
    source_type = "IMAGE"
    image_id    = local.images[reverse(sort(keys(local.images)))[0]]
  }

  node_config_details {
    size    = var.nodes
    nsg_ids = concat([var.nsg_id, oci_core_network_security_group.nodes.id], var.further_nsg_ids)

    # OKE spreads the nodes over these availability domains and their fault domains.
    dynamic "placement_configs" {
      for_each = var.subnets

      content {
        availability_domain = placement_configs.value.availability_domain
        subnet_id           = placement_configs.value.id
      }
    }
  }

  lifecycle {
    precondition {
      condition     = length(local.images) > 0
      error_message = "OKE has no Oracle Linux 8 image for Kubernetes ${var.kubernetes_version}."
    }
  }
}

locals {
  # Earlier charts reject the key, even if it is empty.
  defaults_values = var.defaults == null ? [] : [yamlencode({ defaults = var.defaults })]

  has_new_defaults = var.defaults != null && var.defaults != "0.2"

  # Without the PROXY protocol, all users of a Gateway have the address of its load balancer.
  ingress_values = var.vcn.load_balancer_cidr == null ? [] : [yamlencode({
    ingress = {
      config = "proxy-protocol-from = [\"${var.vcn.load_balancer_cidr}\"]"
      service = {
        annotations = {
          for key, value in {
            connection-proxy-protocol-version = "2"
            connection-idle-timeout           = "3600"
            shape                             = "flexible"
            shape-flex-min                    = "10"
            shape-flex-max                    = "1000"
          } : "service.beta.kubernetes.io/oci-load-balancer-${key}" => value
        }
      }
    }
  })]

  platform_values = !local.has_new_defaults ? [] : concat(local.ingress_values, [yamlencode({
    faultDomainLabel = "oci.oraclecloud.com/fault-domain"
    agent            = { raiseSocketBuffers = true }
  })])
}

resource "helm_release" "causeway" {
  name             = "causeway"
  namespace        = "causeway-system"
  create_namespace = true
  repository       = var.chart.repository
  chart            = "causeway"
  version          = var.chart.version

  repository_username = local.has_login ? var.registry_login.username : null
  repository_password = local.has_login ? var.registry_login.password : null

  values = concat([yamlencode({
    cluster          = var.name
    region           = var.region
    trustDomain      = var.trust_domain == null ? "" : var.trust_domain
    imagePullSecrets = [for secret in helm_release.pull_secret : { name = secret.name }]
    gateway = {
      replicas = var.gateways
      exposure = {
        type        = "HostPort"
        port        = 7443
        nodeAddress = var.public_addresses ? "ExternalIP" : "InternalIP"
      }
    }
  })], local.defaults_values, local.platform_values, var.chart.values)

  depends_on = [
    oci_containerengine_node_pool.this,
    oci_core_network_security_group_security_rule.endpoint,
    oci_core_network_security_group_security_rule.nodes,
  ]
}
