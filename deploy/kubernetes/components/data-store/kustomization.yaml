# Workers download datasets from S3, with the credentials in the Secret mp-data-store, or else a web identity.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - network.yaml
patches:
  - patch: |
      apiVersion: batch/v1
      kind: Job
      metadata:
        name: mp-worker
      spec:
        template:
          spec:
            containers:
              - name: worker
                env:
                  - name: AWS_ACCESS_KEY_ID
                    valueFrom:
                      secretKeyRef:
                        name: mp-data-store
                        key: AWS_ACCESS_KEY_ID
                        optional: true
                  - name: AWS_SECRET_ACCESS_KEY
                    valueFrom:
                      secretKeyRef:
                        name: mp-data-store
                        key: AWS_SECRET_ACCESS_KEY
                        optional: true
                  - name: AWS_REGION
                    valueFrom:
                      secretKeyRef:
                        name: mp-data-store
                        key: AWS_REGION
                        optional: true
labels:
  - pairs:
      app.kubernetes.io/instance: mp
      app.kubernetes.io/managed-by: kustomize
    includeTemplates: true
