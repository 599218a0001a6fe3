terraform {
  required_version = ">= 1.9"

  required_providers {
    oci = {
      source  = "oracle/oci"
      version = "~> 8.0"
    }
    helm = {
      source  = "hashicorp/helm"
      version = "~> 3.0"
    }
  }
}

# Credentials come from ~/.oci/config.
provider "oci" {
  alias  = "home"
  region = var.home_region
}

provider "oci" {
  alias  = "first"
  region = var.first.region
}

provider "oci" {
  alias  = "second"
  region = var.second.region
}

locals {
  exec_version = { api_version = "client.authentication.k8s.io/v1beta1" }
}

# Only used with platform = "oke".
provider "helm" {
  alias = "first"

  kubernetes = {
    host                   = try(module.first.kubernetes_api.host, null)
    cluster_ca_certificate = try(base64decode(module.first.kubernetes_api.ca), null)
    exec                   = try(merge(local.exec_version, module.first.kubernetes_api.exec), null)
  }
}

provider "helm" {
  alias = "second"

  kubernetes = {
    host                   = try(module.second.kubernetes_api.host, null)
    cluster_ca_certificate = try(base64decode(module.second.kubernetes_api.ca), null)
    exec                   = try(merge(local.exec_version, module.second.kubernetes_api.exec), null)
  }
}
