groups:
  - name: mosaik
    rules:
      - alert: MosaikGroupOffline
        expr: mosaik_group_is_online == 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "Group {{ $labels.group }} takes no commands on {{ $labels.instance }}." }
      - alert: MosaikNoVoterToSpare
        expr: max by (network, group) (mosaik_group_spare_voters) == 0
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "Group {{ $labels.group }} does not survive a further failure." }
      - alert: MosaikFrequentElections
        expr: max by (network, group) (changes(mosaik_group_term[15m])) > 5
        labels: { severity: warning }
        annotations: { summary: "Group {{ $labels.group }} keeps electing: a machine is overloaded, or `heartbeat` is too short." }
      - alert: MosaikConsumerLags
        expr: mosaik_consumer_lag_seconds{share=""} > 30
        labels: { severity: warning }
        annotations: { summary: "A consumer of {{ $labels.topic }} on {{ $labels.instance }} does not catch up." }
      - alert: MosaikDatumsMissed
        expr: increase(mosaik_consumer_missed_datums_total[5m]) > 0
        labels: { severity: warning }
        annotations: { summary: "A consumer of {{ $labels.topic }} on {{ $labels.instance }} has missed datums." }
      - alert: MosaikJobsAbandoned
        expr: increase(mosaik_share_abandoned_jobs_total[5m]) > 0
        labels: { severity: critical }
        annotations: { summary: "Share {{ $labels.share }} of {{ $labels.topic }} has abandoned jobs." }
      - alert: MosaikCallsFail
        expr: >
          sum by (network, service) (rate(mosaik_client_calls_total{outcome!~"ok|cancelled"}[5m]))
          / sum by (network, service) (rate(mosaik_client_calls_total[5m])) > 0.01
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "More than 1 % of the calls of {{ $labels.service }} fail." }
      - alert: MosaikDiskNearlyFull
        expr: mosaik_disk_free_bytes / mosaik_disk_size_bytes < 0.1
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "The disk of {{ $labels.instance }} is nearly full." }
      - alert: MosaikFault
        expr: mosaik_node_problems{severity="fault"} > 0
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} has a {{ $labels.kind }} that does not work: run `mosaik status`." }
      - alert: MosaikRisk
        expr: mosaik_node_problems{severity="risk"} > 0
        for: 30m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} has a {{ $labels.kind }} at risk: run `mosaik status`." }
