# The namespace enforces the Pod Security Standard "restricted", also for pods of other programs.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: Namespace
    patch: |
      - {op: add, path: /metadata/labels/pod-security.kubernetes.io~1enforce, value: restricted}
      - {op: add, path: /metadata/labels/pod-security.kubernetes.io~1audit, value: restricted}
      - {op: add, path: /metadata/labels/pod-security.kubernetes.io~1warn, value: restricted}
