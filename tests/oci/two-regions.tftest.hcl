mock_provider "oci" {
  alias  = "home"
  source = "./tests/mocks"
}

mock_provider "oci" {
  alias  = "first"
  source = "./tests/mocks"
}

mock_provider "oci" {
  alias  = "second"
  source = "./tests/mocks"
}

mock_provider "helm" {
  alias = "first"
}

mock_provider "helm" {
  alias = "second"
}

mock_provider "time" {}

variables {
  tenancy_id     = "ocid1.tenancy.test"
  compartment_id = "ocid1.compartment.test"
  home_region    = "us-ashburn-1"
  defaults       = "0.3"
  operators      = ["198.51.100.0/24"]
  package        = { repository = "deb [trusted=yes] http://10.0.0.5/apt ./" }
  instances      = { ssh_public_key = "ssh-ed25519 AAAA" }
}

run "instances_over_the_internet" {
  state_key = "instances_over_the_internet"

  variables {
    federation            = { merge_namespaces = ["*"] }
    federation_invitation = "an-invitation\n"
  }

  assert {
    condition = output.gateways.iad == tomap({
      iad-1 = "203.0.113.7", iad-2 = "203.0.113.7", iad-3 = "203.0.113.7"
    })
    error_message = "Gateways need public addresses."
  }

  assert {
    condition = output.link == join(" ", [
      "ssh -o StrictHostKeyChecking=accept-new ubuntu@203.0.113.7",
      "sudo -Hu causeway causeway link invite --for phx |",
      "ssh -o StrictHostKeyChecking=accept-new ubuntu@203.0.113.7",
      "sudo -Hu causeway causeway link accept -",
    ])
    error_message = "Wrong command: ${output.link}"
  }
}

run "instances_over_a_drg" {
  state_key = "instances_over_a_drg"

  variables {
    interconnect = "drg"
  }

  assert {
    condition = output.gateways.phx == tomap({
      phx-1 = "10.2.0.10", phx-2 = "10.2.16.10", phx-3 = "10.2.32.10"
    })
    error_message = "Wrong addresses: ${jsonencode(output.gateways.phx)}"
  }
}

run "kubernetes" {
  state_key = "kubernetes"

  variables {
    federation            = { name = "shops", merge_namespaces = ["shop"] }
    federation_invitation = "an-invitation"

    platform       = "oke"
    registry_login = { username = "tenancy/ana", password = "test" }
    instances      = null
    package        = null
    oke = {
      kubernetes_version = "v1.34.1"
      chart              = { repository = "oci://registry.example/mesh" }
    }
  }

  assert {
    condition = yamldecode(output.kubeconfig).clusters[0] == {
      name    = "iad"
      cluster = { server = "https://203.0.113.8:6443", certificate-authority-data = "Y2E=" }
    }
    error_message = "Wrong kubeconfig: ${output.kubeconfig}"
  }
}

run "kubernetes_over_a_drg" {
  state_key = "kubernetes_over_a_drg"

  variables {
    platform     = "oke"
    interconnect = "drg"
    instances    = null
    package      = null
    oke = {
      kubernetes_version = "v1.34.1"
      chart              = { repository = "oci://registry.example/mesh" }
    }
  }
}

run "forty_clusters" {
  state_key = "forty_clusters"

  module {
    source = "../../modules/region"
  }

  providers = {
    oci      = oci.first
    oci.home = oci.home
    helm     = helm.first
    time     = time
  }

  variables {
    cluster = "iad"
    region  = "us-ashburn-1"
    cidr    = "10.1.0.0/16"
    peers   = { for index in range(39 * 3) : "peer-${index}" => "203.0.113.${index}/32" }
  }
}
