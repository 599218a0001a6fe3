# The contents of the packages that deploy/packages builds.
name: causeway
arch: ${ARCH}
version: ${VERSION}
section: net
maintainer: Causeway
license: Apache-2.0
description: |
  A service mesh for services that run in more than one cluster, zone or region.
  Gateways, sidecars and the command line are one program.
recommends: [nftables, iproute2]
overrides:
  deb: { depends: ["libc6 (>= ${GLIBC})", systemd] }
  rpm: { depends: ["glibc >= ${GLIBC}", systemd] }
contents:
  - { src: "${STAGED}/causeway", dst: /usr/bin/causeway, file_info: { mode: 0755 }, expand: true }
  - src: "${STAGED}/bash"
    dst: /usr/share/bash-completion/completions/causeway
    file_info: { mode: 0644 }
    expand: true
  - src: "${STAGED}/zsh"
    dst: /usr/share/zsh/vendor-completions/_causeway
    packager: deb
    file_info: { mode: 0644 }
    expand: true
  - src: "${STAGED}/zsh"
    dst: /usr/share/zsh/site-functions/_causeway
    packager: rpm
    file_info: { mode: 0644 }
    expand: true
  - src: "${STAGED}/fish"
    dst: /usr/share/fish/vendor_completions.d/causeway.fish
    file_info: { mode: 0644 }
    expand: true
  - src: "${STAGED}/man/*.1.gz"
    dst: /usr/share/man/man1/
    file_info: { mode: 0644 }
    expand: true
  - { src: "deploy/systemd/*.service", dst: /usr/lib/systemd/system/ }
  - { src: deploy/sysusers.d/causeway.conf, dst: /usr/lib/sysusers.d/causeway.conf }
  - { src: deploy/tmpfiles.d/causeway.conf, dst: /usr/lib/tmpfiles.d/causeway.conf }
  - { src: deploy/sysctl.d/60-causeway.conf, dst: /usr/lib/sysctl.d/60-causeway.conf }
  - { src: "deploy/examples/*", dst: /usr/share/doc/causeway/examples/ }
  - { src: README.md, dst: /usr/share/doc/causeway/README.md }
  - { src: "docs/*.md", dst: /usr/share/doc/causeway/docs/ }
  - { src: "docs/internals/*", dst: /usr/share/doc/causeway/docs/internals/ }
  - { src: "docs/reference/*", dst: /usr/share/doc/causeway/docs/reference/ }
  - { dst: /etc/causeway, type: dir, file_info: { mode: 0755 } }
scripts:
  postinstall: deploy/packages.d/installed
  preremove: deploy/packages.d/removing
  postremove: deploy/packages.d/removed
