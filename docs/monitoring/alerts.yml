# Prometheus alert rules for one ring. "max by (peer)" merges what the dashboard and the peer itself report.
groups:
  - name: ringreduce
    rules:
      - alert: RingreduceTargetDown
        expr: up{job=~"ringreduce.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          description: "Check that the process runs and that the token is right."

      - alert: RingreduceRingUnreachable
        expr: ringreduce_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The dashboard reaches no peer."
          description: "Check the peers' processes and the network."

      - alert: RingreducePeerDead
        expr: max(ringreduce_members{status="dead"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} peers are dead."
          description: "See 'ringreduce members' and 'ringreduce why NODE'."

      - alert: RingreducePeerAbsent
        expr: max by (peer, host, address) (ringreduce_absent_peer) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Peer {{ $labels.peer }} is absent: {{ $labels.host }} {{ $labels.address }}"
          description: >-
            Start it. Run 'ringreduce forget-absent' only if all absent peers are lost for good:
            it gives up the work and file changes that only they have.

      - alert: RingreduceMajorityMissing
        expr: max(ringreduce_majority_missing) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A peer reaches no majority, so it cannot store or remove files."
          description: >-
            Start the peers that 'ringreduce health' names, or repair the network. Run 'ringreduce forget-absent'
            only if they are lost for good: if they return, a job may run twice and removed files may reappear.

      - alert: RingreducePeerCutOff
        expr: max by (peer) (ringreduce_peer_cut_off) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Peer {{ $labels.peer }} cannot talk to its ring."
          description: "Its log names the reason."

      - alert: RingreducePeerStuck
        expr: time() - ringreduce_peer_last_turn_timestamp_seconds > 120
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The event loop of peer {{ $labels.peer }} has stopped."
          description: "Check its disk, then restart it."

      - alert: RingreducePeerUnusable
        expr: max by (peer, mark) (ringreduce_peer_marked{mark=~"full|failing"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Peer {{ $labels.peer }} is marked {{ $labels.mark }}."
          description: "Check its disk and its log."

      - alert: RingreduceDamagedData
        expr: max by (peer) (increase(ringreduce_peer_damaged_segments_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Peer {{ $labels.peer }} found damaged data."
          description: "Check its disk and run 'ringreduce scrub'."

      - alert: RingreduceInternalErrors
        expr: max by (peer) (increase(ringreduce_peer_unexpected_errors_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Peer {{ $labels.peer }} had internal errors."
          description: "Its log has the tracebacks."

      - alert: RingreduceQuorumLost
        expr: ringreduce_jobs_waiting{condition="quorum_lost"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} jobs have lost their quorum."
          description: "Bring the peers back, or use 'ringreduce restart JOB'."

      - alert: RingreduceJobStalled
        expr: ringreduce_jobs_waiting{condition="stalled"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} jobs make no progress."
          description: "See what they wait for in 'ringreduce status JOB'."

      - alert: RingreduceJobFailed
        expr: time() - max_over_time(ringreduce_last_job_end_timestamp_seconds{state="failed"}[15m]) < 900
        labels: { severity: info }
        annotations:
          summary: "A job failed in the last 15 minutes."
          description: "See 'ringreduce history'."

      - alert: RingreduceFilesUnderReplicated
        expr: ringreduce_files_under_replicated > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} files have too few copies."
          description: "Start absent peers, add peers or free disk space; see 'ringreduce health'."

      - alert: RingreduceFilesUnavailable
        expr: ringreduce_files_unavailable > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} files cannot be read."
          description: "Start the absent peers that 'ringreduce health' names."
