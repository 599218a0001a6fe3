locals {
  is_public = var.interconnect == "internet"

  federation = var.federation == null ? null : {
    name = var.federation.name
    spec = {
      create          = var.federation.create
      labels          = var.federation.labels
      existingExports = var.federation.existing_exports
      refuse          = var.federation.refuse
      # "*" is not a list in a document, and both results of a conditional need the same type.
      mergeNamespaces = jsondecode(
        contains(var.federation.merge_namespaces, "*")
        ? jsonencode("*")
        : jsonencode(var.federation.merge_namespaces)
      )
    }
  }
}

module "network" {
  source = "../network"

  compartment_id = var.compartment_id
  name           = var.cluster
  cidr           = var.cidr
  interconnect   = var.interconnect
  overlay_peers  = var.peers
  peer_vcns      = var.peer_vcns
}

module "instances" {
  source = "../instances"
  count  = var.platform == "instances" ? 1 : 0

  providers = {
    oci      = oci
    oci.home = oci.home
  }

  tenancy_id         = var.tenancy_id
  compartment_id     = var.compartment_id
  name               = var.cluster
  defaults           = var.defaults
  trust_domain       = var.trust_domain
  region             = var.region
  vcn_id             = module.network.vcn_id
  subnets            = module.network.subnets
  nsg_id             = module.network.gateways_nsg_id
  further_nsg_ids    = [module.network.gateways_tcp_nsg_id]
  public_addresses   = local.is_public
  gateways           = var.gateways
  operators          = var.operators
  package            = var.package
  ssh_public_key     = var.instances.ssh_public_key
  shape              = var.instances.shape
  ocpus              = var.instances.ocpus
  memory_in_gbs      = var.instances.memory_in_gbs
  image_id           = var.instances.image_id
  vault              = var.instances.vault
  seal_key_secret_id = var.instances.seal_key_secret_id

  federation            = local.federation
  federation_invitation = var.federation_invitation
}

module "oke" {
  source = "../oke"
  count  = var.platform == "oke" ? 1 : 0

  compartment_id = var.compartment_id
  name           = var.cluster
  defaults       = var.defaults
  trust_domain   = var.trust_domain
  region         = var.region
  vcn = {
    id                 = module.network.vcn_id
    endpoint_cidr      = cidrsubnet(var.cidr, 8, 255)
    load_balancer_cidr = cidrsubnet(var.cidr, 8, 254)
    route_table_id     = module.network.route_table_id
    security_list_id   = module.network.security_list_id
  }
  subnets            = module.network.subnets
  nsg_id             = module.network.gateways_nsg_id
  further_nsg_ids    = [module.network.gateways_tcp_nsg_id]
  public_addresses   = local.is_public
  gateways           = var.gateways
  operators          = var.operators
  kubernetes_version = var.oke.kubernetes_version
  chart              = var.oke.chart
  registry_login     = var.registry_login
  nodes              = var.oke.nodes
  shape              = var.oke.shape
  ocpus              = var.oke.ocpus
  memory_in_gbs      = var.oke.memory_in_gbs

  federation            = local.federation
  federation_invitation = var.federation_invitation
}
