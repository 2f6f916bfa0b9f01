apiVersion: batch/v1
kind: Job
metadata:
  name: mp-submit
  labels:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: client
spec:
  backoffLimit: 6
  podReplacementPolicy: Failed
  podFailurePolicy:
    rules:
      - action: Ignore # the training continues, and the next pod follows it
        onPodConditions:
          - type: DisruptionTarget
            status: "True"
      - action: Ignore
        onExitCodes:
          containerName: submit
          operator: In
          values: [85]
      - action: FailJob # the training failed, or was rejected
        onExitCodes:
          containerName: submit
          operator: In
          values: [1, 64]
  template:
    metadata:
      labels:
        app.kubernetes.io/name: mp
        app.kubernetes.io/component: client
    spec:
      restartPolicy: Never
      serviceAccountName: mp
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: submit
          image: mp
          terminationMessagePolicy: FallbackToLogsOnError # kubectl describe shows why a job failed
          args:
            - submit
            - --job=/etc/mp/job.yaml
            - --watch
            - --wait-for-copy # an outage of --checkpoints must not fail this Job
            - --release-workers
          env:
            - name: MP_WAIT
              value: 1h
            - name: XDG_CACHE_HOME
              value: /tmp
            - name: NVIDIA_VISIBLE_DEVICES # no GPU, even where NVIDIA's container runtime is the default
              value: void
            - name: MP_KEY
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['batch.kubernetes.io/controller-uid']
            - name: MP_COORDINATOR
              value: mp-coordinator:7070
            - name: MP_TOKEN
              valueFrom:
                secretKeyRef:
                  name: mp-client-token
                  key: token
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
              ephemeral-storage: 1Gi
            limits:
              memory: 8Gi # for packing images and reading a model
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: job
              mountPath: /etc/mp
              readOnly: true
            - name: data # for data, init and resume in the job file
              mountPath: /data
              readOnly: true
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: mp-data
            readOnly: true
        - name: job
          configMap:
            name: mp-job
        - name: tmp # packs of the dataset of the job, if it has none
          emptyDir:
            sizeLimit: 24Gi
