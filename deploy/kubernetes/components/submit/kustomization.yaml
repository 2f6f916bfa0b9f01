# Submits a job and follows it to its end. Because of its key, it is submitted once however often the pod starts.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - submit.yaml
configMapGenerator:
  - name: mp-job
    files: [job.yaml]
    options:
      disableNameSuffixHash: true
      labels:
        app.kubernetes.io/name: mp
        app.kubernetes.io/component: client
labels:
  - pairs:
      app.kubernetes.io/instance: mp
      app.kubernetes.io/managed-by: kustomize
    includeTemplates: true
