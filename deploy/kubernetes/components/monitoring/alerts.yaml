# Coordinators that do not lead may be behind: the largest number is the leader's.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: mp
  labels:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: monitoring
    release: kube-prometheus-stack
spec:
  groups:
    - name: mp
      interval: 5s
      rules:
        - alert: MPNoLeader
          expr: sum by (namespace) (mp_coordinator_leads) < 1
          for: 5s
          labels: {severity: critical}
          annotations:
            summary: The mp cluster has no leader in {{ $labels.namespace }}
            description: Leader election needs a quorum. Check that a majority of the coordinators is running and that they can reach each other. Workers continue training for a limited time.
        - alert: MPNoCoordinator
          expr: absent(mp_coordinator_leads)
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: Prometheus cannot scrape any mp coordinator
            description: No coordinator is running, or Prometheus cannot reach them. Workers exit after a long time without a coordinator.
        - alert: MPNoCommittedStep
          expr: |-
            (max by (namespace) (mp_jobs{state="running"}) > 0)
              and on (namespace) (max by (namespace) (delta(mp_job_committed_updates[1m])) <= 0)
          labels: {severity: warning}
          annotations:
            summary: No step of a running job has been committed for a minute in {{ $labels.namespace }}
            description: The job has too few workers, all workers are stuck, or validation is slow. Run mp jobs show ID to see which.
        - alert: MPLowGoodput
          expr: min by (namespace, run) (mp_goodput_ratio) < 0.9
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: Goodput of {{ $labels.run }} in {{ $labels.namespace }} is below 90 %
            description: The event log in mp jobs show ID lists the faults and the affected workers.
        - alert: MPSamplesLost
          expr: max by (namespace, run) (mp_lost_samples) + max by (namespace, run) (mp_repeated_samples) > 0
          labels: {severity: critical}
          annotations:
            summary: The ledger of {{ $labels.run }} in {{ $labels.namespace }} has lost or repeated samples
            description: This is a bug. Please report it with the output of mp jobs show ID --ledger --json.
        - alert: MPQuarantine
          expr: max by (namespace) (mp_workers{state="quarantined"}) > 0
          labels: {severity: warning}
          annotations:
            summary: A device in {{ $labels.namespace }} is quarantined after repeated failures
            description: It rejoins automatically when the quarantine ends. mp jobs show ID names the device.
        - alert: MPCheckpointOld
          expr: max by (namespace, run) (mp_checkpoint_age_seconds) > 7200
          labels: {severity: warning}
          annotations:
            summary: The latest checkpoint of {{ $labels.run }} in {{ $labels.namespace }} is older than two hours
            description: If all workers fail now, the work since then is lost. Lower --checkpoint-every, or check the coordinators' disks.
        - alert: MPFilesUnderReplicated
          expr: max by (namespace) (mp_under_replicated_files) > 0
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: A coordinator in {{ $labels.namespace }} lacks run files
            description: Check that all coordinators are running, and that their disks have free space. Their logs name the files.
        - alert: MPFilesLost
          expr: max by (namespace) (mp_lost_files) > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: Run files in {{ $labels.namespace }} have no intact copy
            description: The jobs' events name them. Put them back into --runs of any coordinator, or remove the jobs.
        - alert: MPCopiesFailing
          expr: max by (namespace) (mp_failing_copies) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: Runs in {{ $labels.namespace }} cannot be copied to --checkpoints
            description: Their newest files are only on the coordinators. mp jobs show ID names the files and the error.
        - alert: MPDiskSpaceLow
          expr: mp_disk_free_bytes / mp_disk_size_bytes < 0.1
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: Less than 10 % of the disk of --{{ $labels.directory }} is free on {{ $labels.instance }}
            description: Enlarge the volume, remove old jobs, or set --checkpoint-retention and --cache-size.
        - alert: MPWorkerSetAside
          expr: max by (namespace) (mp_workers{state="set_aside"}) > 0
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: A worker in {{ $labels.namespace }} gets no jobs because its disk fails
            description: mp jobs names the worker and the cause. It returns automatically once it can write again.
        - alert: MPDeliveriesFailing
          expr: max by (namespace, target) (mp_failing_deliveries{target!="checkpoints"}) > 0
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: Runs in {{ $labels.namespace }} cannot be delivered to {{ $labels.target }}
            description: mp jobs names the runs and the error. The leader keeps retrying.
