terraform {
  required_version = ">= 1.9"

  required_providers {
    oci = {
      source                = "oracle/oci"
      version               = "~> 8.0"
      configuration_aliases = [oci.home]
    }
    time = {
      source  = "hashicorp/time"
      version = "~> 0.13"
    }
    helm = {
      source  = "hashicorp/helm"
      version = "~> 3.0"
    }
  }
}
