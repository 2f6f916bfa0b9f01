# Coordinators reach MLflow, and the servers that patches give them.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - network.yaml
labels:
  - pairs:
      app.kubernetes.io/instance: mp
      app.kubernetes.io/managed-by: kustomize
    includeTemplates: true
