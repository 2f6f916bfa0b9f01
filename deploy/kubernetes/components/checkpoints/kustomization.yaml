# Coordinators copy checkpoints to S3, with the credentials that are in the Secret mp-checkpoints, or else a web identity.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - network.yaml
patches:
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: mp-coordinator
      spec:
        template:
          spec:
            containers:
              - name: coordinator
                env:
                  - name: AWS_ACCESS_KEY_ID
                    valueFrom:
                      secretKeyRef:
                        name: mp-checkpoints
                        key: AWS_ACCESS_KEY_ID
                        optional: true
                  - name: AWS_SECRET_ACCESS_KEY
                    valueFrom:
                      secretKeyRef:
                        name: mp-checkpoints
                        key: AWS_SECRET_ACCESS_KEY
                        optional: true
                  - name: AWS_REGION
                    valueFrom:
                      secretKeyRef:
                        name: mp-checkpoints
                        key: AWS_REGION
                        optional: true
labels:
  - pairs:
      app.kubernetes.io/instance: mp
      app.kubernetes.io/managed-by: kustomize
    includeTemplates: true
