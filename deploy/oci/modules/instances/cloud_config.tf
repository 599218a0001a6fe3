locals {
  settings = {
    for name, gateway in local.gateways : name => {
      CLUSTER            = var.name
      GATEWAY            = name
      REGION             = var.region
      ZONE               = gateway.zone
      TRUST_DOMAIN       = var.trust_domain == null ? "" : var.trust_domain
      DEFAULTS           = var.defaults == null ? "" : var.defaults
      CREATES_CLUSTER    = gateway.index == 0
      ADDRESS            = local.addresses[name]
      SUBNET             = gateway.subnet.id
      HAS_PUBLIC_ADDRESS = var.public_addresses
      SEAL_KEY_SECRET    = local.seal_key_secret_id
      CREDENTIAL_SECRET  = oci_vault_secret.credential.id
      FEDERATION_SECRET  = oci_vault_secret.federation.id
      NAMESPACE          = oci_objectstorage_bucket.backups.namespace
      BUCKET             = oci_objectstorage_bucket.backups.name
      PACKAGE_URL        = var.package.url
      PACKAGE_SHA256     = var.package.sha256
      PACKAGE_REPOSITORY = var.package.repository
    }
  }

  units = [
    "causeway-setup.service", "causeway-maintain.service", "causeway-maintain.timer",
    "causeway-federate.service", "causeway-federate.timer",
  ]

  cloud_config = {
    for name, settings in local.settings : name => {
      write_files = concat(
        [
          {
            path        = "/etc/causeway/oci.env"
            permissions = "0600"
            content     = join("", [for key, value in settings : "${key}='${value}'\n"])
          },
          {
            path        = "/usr/local/sbin/causeway-oci"
            permissions = "0755"
            content     = file("${path.module}/files/causeway-oci")
          },
        ],
        [
          for unit in local.units : {
            path        = "/etc/systemd/system/${unit}"
            permissions = "0644"
            content     = file("${path.module}/files/${unit}")
          }
        ],
      )
      runcmd = [
        ["systemctl", "daemon-reload"],
        [
          "systemctl", "enable", "--now", "--no-block",
          "causeway-setup.service", "causeway-maintain.timer", "causeway-federate.timer",
        ],
      ]
    }
  }
}
