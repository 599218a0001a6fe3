# Mock responses of the OCI API.

mock_data "oci_identity_availability_domains" {
  defaults = {
    availability_domains = [
      { compartment_id = "", id = "", name = "Uocm:TEST-AD-2" },
      { compartment_id = "", id = "", name = "Uocm:TEST-AD-1" },
      { compartment_id = "", id = "", name = "Uocm:TEST-AD-3" },
    ]
  }
}

mock_data "oci_core_services" {
  defaults = {
    services = [{
      cidr_block  = "all-test-services-in-oracle-services-network"
      description = ""
      id          = "ocid1.service.test"
      name        = ""
    }]
  }
}

mock_data "oci_core_images" {
  defaults = {
    images = [{ id = "ocid1.image.test" }]
  }
}

mock_data "oci_core_private_ips" {
  defaults = {
    private_ips = [{ id = "ocid1.privateip.test" }]
  }
}

mock_resource "oci_core_public_ip" {
  defaults = {
    ip_address = "203.0.113.7"
  }
}

mock_resource "oci_core_vcn" {
  defaults = {
    id = "ocid1.vcn.oc1.test.abcdefgh12345678"
  }
}

mock_data "oci_containerengine_node_pool_option" {
  defaults = {
    sources = [
      {
        image_id    = "arm"
        source_name = "Oracle-Linux-8.10-aarch64-2025.05.19-0-OKE-1.34.1-904"
        source_type = "IMAGE"
      },
      {
        image_id    = "old"
        source_name = "Oracle-Linux-8.10-2025.02.28-0-OKE-1.34.1-800"
        source_type = "IMAGE"
      },
      {
        image_id    = "new"
        source_name = "Oracle-Linux-8.10-2025.05.19-0-OKE-1.34.1-904"
        source_type = "IMAGE"
      },
      {
        image_id    = "other"
        source_name = "Oracle-Linux-8.10-2025.05.19-0-OKE-1.33.1-904"
        source_type = "IMAGE"
      },
    ]
  }
}

mock_data "oci_containerengine_cluster_kube_config" {
  defaults = {
    content = "{clusters: [{cluster: {certificate-authority-data: Y2E=}}]}"
  }
}

mock_resource "oci_containerengine_cluster" {
  defaults = {
    id        = "ocid1.cluster.test"
    endpoints = [{ public_endpoint = "203.0.113.8:6443", private_endpoint = "10.1.255.2:6443" }]
  }
}
