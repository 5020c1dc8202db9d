# The smallest configuration with which Prometheus scrapes a node and loads its alerts. Keep the name of the job: the alert rules use it.
global:
  scrape_interval: 15s
  evaluation_interval: 30s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: chronosdb
    static_configs:
      # The address `http.listen` of each node. For a node with logins, add scheme: https, tls_config and basic_auth (docs/operating/security.md).
      - targets: ["127.0.0.1:9644"]
