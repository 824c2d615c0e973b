# Prometheus for a mesh whose server is control.example.com. For each further server, add a target and an entry of http_sd_configs.
# Copy from a server to /etc/prometheus, readable by Prometheus: /var/lib/weft/ca/root.crt as weft-ca.crt, and
# /var/lib/weft/metrics.token as weft.token.
global:
  scrape_interval: 15s
rule_files:
  - alerts.yml
scrape_configs:
  - job_name: weft-server
    scheme: https
    authorization: {credentials_file: weft.token}
    tls_config: {ca_file: weft-ca.crt}
    static_configs:
      - targets: ['control.example.com:15014']
        labels: {app: istiod} # by which Istio's dashboards find it
  - job_name: weft-agents
    http_sd_configs:
      - url: https://control.example.com:15014/targets
        authorization: {type: Bearer, credentials_file: weft.token} # Prometheus 2.42 needs the type here
        tls_config: {ca_file: weft-ca.crt}
