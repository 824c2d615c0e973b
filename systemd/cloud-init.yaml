#cloud-config
# Installs weft at the first boot, and joins a mesh: docs/guides/fleet.md. Replace the values in
# capitals: the URL of a folder that make dist wrote, the SHA-256 of the file there for this
# machine's architecture, the output of weft address, the name of an IdentityProvider, and the
# command that prints this machine's token (docs/guides/providers.md).
write_files:
  - path: /etc/weft/services.d/web.ini
    content: |
      [service web]
      port = 8080
      protocol = http
  - path: /etc/weft/id-token.sh
    permissions: "0600"
    content: |
      ID_TOKEN_COMMAND
  - path: /etc/weft/join.sh
    content: |
      exec /usr/local/bin/weft join MESH_ADDRESS --provider PROVIDER_NAME \
        --id-token-command "sh /etc/weft/id-token.sh" "$@"
  # A machine that was away for longer than removeAfter joins again. An ejected one is refused.
  - path: /etc/systemd/system/mesh-rejoin.service
    content: |
      [Service]
      Type=oneshot
      ExecCondition=sh -c 'curl -s --noproxy "*" http://127.0.0.1:15000/readyz | grep -q "not a member"'
      ExecStart=sh /etc/weft/join.sh --start
  - path: /etc/systemd/system/mesh-rejoin.timer
    content: |
      [Timer]
      OnCalendar=minutely
      [Install]
      WantedBy=timers.target

runcmd:
  - |
    set -e
    cd "$(mktemp -d -p /root)"
    curl -fsS --retry 10 --retry-connrefused -o weft "RELEASE_URL/weft-0.9.0-$(uname -m)"
    echo "FILE_SHA256  weft" | sha256sum --check
    chmod +x weft
    ./weft install
    sh /etc/weft/join.sh --wait 1h
    rm -r "$PWD"
    # Without --no-block, this would wait for a unit that may be waiting for the boot.
    systemctl enable --now --no-block weft-agent mesh-rejoin.timer
