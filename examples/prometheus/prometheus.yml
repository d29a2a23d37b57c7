global:
  scrape_interval: 15s

scrape_configs:
  - job_name: skep
    dockerswarm_sd_configs:
      - host: unix:///var/run/docker.sock # provided by the label skep.api
        role: nodes
        port: 9323 # that of metrics-addr
    relabel_configs:
      - source_labels: [__meta_dockerswarm_node_hostname]
        target_label: instance
