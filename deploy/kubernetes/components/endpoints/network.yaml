# `mp deploy` adds the rules for each server.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mp-endpoints
  labels:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: coordinator
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: mp
      app.kubernetes.io/component: coordinator
  policyTypes: [Egress]
