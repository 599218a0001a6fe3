module "first" {
  source = "../../modules/region"

  providers = {
    oci      = oci.first
    oci.home = oci.home
    helm     = helm.first
  }

  tenancy_id     = var.tenancy_id
  compartment_id = var.compartment_id
  cluster        = var.first.cluster
  region         = var.first.region
  cidr           = var.first.cidr
  defaults       = var.defaults
  platform       = var.platform
  interconnect   = var.interconnect
  peers          = module.second.gateways
  peer_vcns      = [var.second.cidr]
  operators      = var.operators
  package        = var.package
  instances      = var.instances
  oke            = var.oke
  registry_login = var.registry_login

  federation = var.federation == null ? null : merge(var.federation, { create = true })
}

module "second" {
  source = "../../modules/region"

  providers = {
    oci      = oci.second
    oci.home = oci.home
    helm     = helm.second
  }

  tenancy_id     = var.tenancy_id
  compartment_id = var.compartment_id
  cluster        = var.second.cluster
  region         = var.second.region
  cidr           = var.second.cidr
  defaults       = var.defaults
  platform       = var.platform
  interconnect   = var.interconnect
  peers          = module.first.gateways
  peer_vcns      = [var.first.cidr]
  operators      = var.operators
  package        = var.package
  instances      = var.instances
  oke            = var.oke
  registry_login = var.registry_login

  federation            = var.federation
  federation_invitation = var.federation_invitation
}

module "peering" {
  source = "../../modules/peering"
  count  = var.interconnect == "drg" ? 1 : 0

  providers = {
    oci.requestor = oci.first
    oci.acceptor  = oci.second
  }

  compartment_id = var.compartment_id
  requestor      = { name = var.first.cluster, drg_id = module.first.drg_id }
  acceptor = {
    name   = var.second.cluster
    drg_id = module.second.drg_id
    region = var.second.region
  }
}
