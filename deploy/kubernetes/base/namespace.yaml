apiVersion: v1
kind: Namespace
metadata:
  name: mp
  labels:
    app.kubernetes.io/name: mp
