# The .deb and the .rpm. scripts/release.sh collects the files, and runs nFPM in their directory.
name: quorate
arch: ${PACKAGE_ARCH}
version: ${PACKAGE_VERSION}
version_schema: none
section: database
maintainer: The Quorate project
homepage: https://github.com/quorate-db/quorate
license: Apache-2.0
description: |-
  Consistent, replicated key-value database behind plain HTTP
  One binary is the server, a local cluster and the command line.
rpm:
  buildhost: localhost
scripts:
  postinstall: installed.sh
  preremove: removing.sh
contents:
  - {src: quorate, dst: /usr/bin/quorate, file_info: {mode: 0755}}
  - {src: quorate.service, dst: /usr/lib/systemd/system/quorate.service}
  - {src: quorate-backup.service, dst: /usr/lib/systemd/system/quorate-backup.service}
  - {src: quorate-backup.timer, dst: /usr/lib/systemd/system/quorate-backup.timer}
  - {src: quorate.env, dst: /etc/quorate.env, type: config|noreplace, file_info: {mode: 0600}}
  - {dst: /etc/quorate, type: dir, file_info: {mode: 0755}}
  - {src: man/*.1.gz, dst: /usr/share/man/man1/}
  - {src: completions/quorate.bash, dst: /usr/share/bash-completion/completions/quorate}
  - {src: completions/quorate.fish, dst: /usr/share/fish/vendor_completions.d/quorate.fish}
  - {src: completions/quorate.zsh, dst: /usr/share/zsh/vendor-completions/_quorate, packager: deb}
  - {src: completions/quorate.zsh, dst: /usr/share/zsh/site-functions/_quorate, packager: rpm}
  - {src: LICENSE, dst: /usr/share/doc/quorate/copyright}
  - {src: CHANGELOG.md, dst: /usr/share/doc/quorate/CHANGELOG.md}
