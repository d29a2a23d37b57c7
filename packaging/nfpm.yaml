# What the .deb and the .rpm are. package.sh lays out their files and sets the variables.
name: skep
arch: ${ARCH}
platform: linux
version: ${VERSION}
release: ${RELEASE}
section: admin
priority: optional
maintainer: The Skep authors <packages@skep.example>
homepage: https://github.com/skep-dev/skep
license: Apache-2.0
description: |-
  swarm of Linux machines, driven by the docker command
  Skep is Docker swarm mode, built anew. It turns Linux machines into a swarm
  that runs services and stacks, encrypts everything between its nodes, and
  says why something does not run. The package has all that a node needs.
  After its installation, "skep up" starts a node.
contents:
  - {src: "${TREE}", dst: /usr, type: tree, expand: true}
  - {dst: /etc/skep, type: dir}
  - {src: packaging/skep.yaml, dst: /etc/skep/skep.yaml, type: config|noreplace, file_info: {mode: 0644}}
  - {src: internal/platform/systemd/unitfiles/needrestart.conf, dst: /etc/needrestart/conf.d/skep.conf, type: config|noreplace, file_info: {mode: 0644}}
  - {src: internal/platform/systemd/unitfiles/networkmanager.conf, dst: /usr/lib/NetworkManager/conf.d/90-skep.conf, file_info: {mode: 0644}}
  - {src: internal/platform/systemd/unitfiles/skep.network, dst: /usr/lib/systemd/network/05-skep.network, file_info: {mode: 0644}}
scripts:
  postinstall: packaging/scripts/postinstall.sh
  preremove: packaging/scripts/preremove.sh
  postremove: packaging/scripts/postremove.sh
overrides:
  deb:
    # The package includes runc, so removing Docker's, which containerd.io provides, does not affect it. The
    # recommendation keeps the runtime that a host has, and installs crun only where there is none.
    depends: [passwd]
    recommends: [crun | runc, ca-certificates, restic]
    suggests: [docker-cli]
  rpm:
    depends: [shadow-utils]
    recommends: [ca-certificates, restic]
rpm:
  buildhost: localhost # the same bytes on every machine
