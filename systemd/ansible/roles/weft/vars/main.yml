# The PATH of sudo may lack /usr/local/bin.
weft_program: "{{ '/usr/local' if weft_binary else '/usr' }}/bin/weft"

weft_grants: >-
  {{ weft_services.values() | map(attribute='namespace', default='default') | zip(weft_services) | map('join', '/') | list }}

# Checks a copy of /etc/weft in which the file $0 is replaced by $1.
weft_validate: >-
  sh -c 'd=$(mktemp -d) && cp -rL /etc/weft/. "$d" && cp "$1" "$d/$0" &&
  {{ weft_program }} service check --config-dir "$d"; code=$?; rm -rf "$d"; exit $code'
