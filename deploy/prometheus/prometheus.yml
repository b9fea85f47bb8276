# Scrapes a cluster with TLS, as docs/how-to/install.md sets it up. Change the addresses, and copy the
# cluster's ca.crt to coord-ca.crt. Prometheus looks for the files in this file's directory.
# For nodes without TLS, remove `scheme` and `tls_config`.
global:
  evaluation_interval: 5s

rule_files: [alerts.yml]

scrape_configs:
  # The alert rules expect this name.
  - job_name: coord
    scrape_interval: 5s
    scheme: https
    tls_config:
      ca_file: coord-ca.crt
    # If [security] sets `pages` to "token" or "certificate", run `coordctl token prometheus`, save
    # the token in coord-token, and enable this line:
    # authorization: {credentials_file: coord-token}
    static_configs:
      - targets: ["10.0.0.1:7201", "10.0.0.2:7201", "10.0.0.3:7201"]
