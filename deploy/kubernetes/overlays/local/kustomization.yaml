# kind, minikube, k3s: all on one machine, on the CPU, with the images in a folder of it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mp
resources:
  - ../../base
components:
  - ../../components/data-path
patches:
  - target:
      kind: StatefulSet
      name: mp-coordinator
    patch: |
      - op: replace
        path: /spec/template/spec/topologySpreadConstraints/0/whenUnsatisfiable
        value: ScheduleAnyway
      - op: replace
        path: /spec/template/spec/containers/0/resources/requests
        value: {cpu: 50m, memory: 256Mi, ephemeral-storage: 256Mi}
      - op: replace
        path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage
        value: 5Gi
  - target:
      kind: Job
      name: mp-worker
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/resources/requests
        value: {cpu: 100m, memory: 1Gi, ephemeral-storage: 1Gi}
