# Debian and RPM packages, made by deploy/packages/build with nfpm.
name: skerry
arch: ${ARCH}
version: ${VERSION}
maintainer: The Skerry authors
description: |
  Scale-out metastore for Pyroscope.
  It indexes the blocks of profiles in object storage, so that queries can find them.
homepage: https://github.com/skerrydb/skerry
license: Apache-2.0
section: database
contents:
  - src: ${BINARY}
    expand: true
    dst: /usr/bin/skerry
    file_info: {mode: 0755}
  - src: deploy/packages/skerry.service
    dst: /usr/lib/systemd/system/skerry.service
    file_info: {mode: 0644}
  - src: deploy/packages/skerry.yaml
    dst: /etc/skerry/skerry.yaml
    type: config|noreplace
    file_info: {mode: 0640, group: skerry}
  - src: deploy/packages/skerry.env
    dst: /etc/skerry/skerry.env
    type: config|noreplace
    file_info: {mode: 0600}
  - src: deploy/monitoring/alerts.yaml
    dst: /usr/share/skerry/alerts.yaml
    file_info: {mode: 0644}
  - src: deploy/monitoring/dashboards/*.json
    dst: /usr/share/skerry/dashboards/
    file_info: {mode: 0644}
  - src: LICENSE
    dst: /usr/share/doc/skerry/copyright
    file_info: {mode: 0644}
  # Not in /usr/share/doc, which minimal systems do not unpack.
  - src: ${NOTICES}
    expand: true
    dst: /usr/share/skerry/THIRD-PARTY-NOTICES
    file_info: {mode: 0644}
scripts:
  preinstall: deploy/packages/preinstall
  postinstall: deploy/packages/postinstall
  preremove: deploy/packages/preremove
