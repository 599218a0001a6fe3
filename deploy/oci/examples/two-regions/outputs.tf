locals {
  clusters = { (var.first.cluster) = module.first, (var.second.cluster) = module.second }
  ssh = {
    for name, region in local.clusters : name => join(" ", [
      "ssh -o StrictHostKeyChecking=accept-new ubuntu@${try(region.addresses["${name}-1"], "")}",
      "sudo -Hu causeway causeway",
    ])
  }
}

output "link" {
  description = "The command that links the two clusters."
  value = (
    var.platform == "instances"
    ? join(" ", [
      "${local.ssh[var.first.cluster]} link invite --for ${var.second.cluster} |",
      "${local.ssh[var.second.cluster]} link accept -",
    ])
    : join(" ", [
      "terraform output -raw kubeconfig >kubeconfig &&",
      "KUBECONFIG=kubeconfig causeway link create",
      "--kube-context ${var.first.cluster} --peer-kube-context ${var.second.cluster}",
    ])
  )
}

output "invite" {
  description = "With federation: the command that prints the invitation for the second cluster."
  value = var.federation == null ? null : format(
    var.platform == "instances" ? "${local.ssh[var.first.cluster]} %s" : join(" ", [
      "terraform output -raw kubeconfig >kubeconfig &&",
      "KUBECONFIG=kubeconfig causeway %s --kube-context ${var.first.cluster}",
    ]),
    "federation invite --for ${var.second.cluster} --admitter --ttl 1h",
  )
}

output "gateways" {
  description = "With platform = \"instances\": the address of each gateway."
  value       = { for name, region in local.clusters : name => region.addresses }
}

output "kubeconfig" {
  description = <<-EOT
    With platform = "oke": a kubeconfig with a context for each cluster. It has no credentials: the
    OCI CLI gets them.
  EOT
  value = var.platform != "oke" ? null : yamlencode({
    apiVersion      = "v1"
    kind            = "Config"
    current-context = var.first.cluster
    clusters = [
      for name, region in local.clusters : {
        name = name
        cluster = {
          server                     = region.kubernetes_api.host
          certificate-authority-data = region.kubernetes_api.ca
        }
      }
    ]
    contexts = [
      for name, region in local.clusters : {
        name    = name
        context = { cluster = name, user = name }
      }
    ]
    users = [
      for name, region in local.clusters : {
        name = name
        user = {
          exec = merge(
            { apiVersion = "client.authentication.k8s.io/v1beta1", interactiveMode = "Never" },
            region.kubernetes_api.exec,
          )
        }
      }
    ]
  })
}
