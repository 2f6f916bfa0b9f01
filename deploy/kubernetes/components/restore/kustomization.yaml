# A coordinator with an empty volume waits for `mp coordinator restore` instead of forming a new cluster.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet
      name: mp-coordinator
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: MP_AWAIT_RESTORE, value: "true"}
