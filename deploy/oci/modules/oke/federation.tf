# A release of its own, because the Causeway chart installs the definition of the object.
resource "helm_release" "federation" {
  count = var.federation == null ? 0 : 1

  name      = "causeway-federation"
  namespace = helm_release.causeway.namespace
  chart     = "${path.module}/federation"
  values    = [yamlencode(var.federation)]

  set_sensitive = [{
    name  = "invitation"
    type  = "string"
    value = var.federation_invitation == null ? "" : trimspace(var.federation_invitation)
  }]
}
