# One coordinator at a time may be evicted; a broken one always, so that it does not hold up the drain of its node.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: mp-coordinator
  labels:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: coordinator
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: mp
      app.kubernetes.io/component: coordinator
---
# As many workers stay as a job needs to go on.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: mp-worker
  labels:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: worker
spec:
  minAvailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: mp
      app.kubernetes.io/component: worker
    matchExpressions: # the workers of one job have their own budget, and a pod with two cannot be evicted
      - key: job-key
        operator: DoesNotExist
