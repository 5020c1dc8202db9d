# The cases of alerts_test.yml that cover a whole day. promtool evaluates all rules at each step, so their steps are longer.
rule_files: [alerts.yml]
evaluation_interval: 5m
tests:
  # ChronosManyCopies fires if a topic gets 50 duplicates per second after a day with one per second.
  - interval: 5m
    input_series:
      - series: 'chronos_dedup_checks_total{instance="n1:9644",topic="t",result="hit"}'
        values: "0+300x288 101400+15000x6"
    alert_rule_test:
      - eval_time: 1470m
        alertname: ChronosManyCopies
        exp_alerts:
          - exp_labels: { severity: "warn", topic: "t" }
            exp_annotations:
              summary: "t gets 50 duplicates per second, five times as many as usual"
              description: "Either a producer resends its records, which is harmless, or it gives different records the same message id, and they are lost. `chronosctl dedup lookup` shows the record that has an id. docs/troubleshooting.md#chronosmanycopies"
  # ChronosManyCopies is silent if a topic always gets 50 duplicates per second, or if only the number of new message ids grows.
  - interval: 5m
    input_series:
      - series: 'chronos_dedup_checks_total{instance="n1:9644",topic="t",result="hit"}'
        values: "0+15000x294"
      - series: 'chronos_dedup_checks_total{instance="n1:9644",topic="t",result="miss"}'
        values: "0+300x288 101400+15000x6"
    alert_rule_test:
      - eval_time: 1470m
        alertname: ChronosManyCopies
        exp_alerts: []
  # ChronosManyCopies is silent if duplicates become a hundred times as frequent, but stay below ten per second.
  - interval: 5m
    input_series:
      - series: 'chronos_dedup_checks_total{instance="n1:9644",topic="t",result="hit"}'
        values: "0+3x288 864+2700x6"
    alert_rule_test:
      - eval_time: 1470m
        alertname: ChronosManyCopies
        exp_alerts: []
  # ChronosManyCopies is silent if the duplicates move to another leader.
  - interval: 5m
    input_series:
      - series: 'chronos_dedup_checks_total{instance="n1:9644",topic="t",result="hit"}'
        values: "0+15000x288 4320000x6"
      - series: 'chronos_dedup_checks_total{instance="n2:9644",topic="t",result="hit"}'
        values: "0x288 15000+15000x6"
    alert_rule_test:
      - eval_time: 1470m
        alertname: ChronosManyCopies
        exp_alerts: []
