# The workers. parallelism and completions change together, at any time. The index of a pod tells pods apart and nothing
# else: who a worker is, is said by raft, so that a pod that runs twice for a moment does no harm.
apiVersion: batch/v1
kind: Job
metadata:
  name: mp-worker
  labels:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: worker
spec:
  completionMode: Indexed
  parallelism: 2
  completions: 2
  backoffLimitPerIndex: 20
  podReplacementPolicy: Failed
  podFailurePolicy:
    rules:
      - action: Ignore # a node is drained, a pod preempted
        onPodConditions:
          - type: DisruptionTarget
            status: "True"
      - action: Ignore # drained on request: its work is with others
        onExitCodes:
          containerName: worker
          operator: In
          values: [85]
      - action: FailIndex # bad configuration, data or an old driver: the same pod fails again, and others go on
        onExitCodes:
          containerName: worker
          operator: In
          values: [64]
  template:
    metadata:
      labels:
        app.kubernetes.io/name: mp
        app.kubernetes.io/component: worker
    spec:
      restartPolicy: Never
      serviceAccountName: mp
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      tolerations:
        - key: node.kubernetes.io/not-ready
          operator: Exists
          effect: NoExecute
          tolerationSeconds: 15
        - key: node.kubernetes.io/unreachable
          operator: Exists
          effect: NoExecute
          tolerationSeconds: 15
      containers:
        - name: worker
          image: mp
          args:
            - worker
            - --listen=[$(POD_IP)]:7071
            - --monitor=[$(POD_IP)]:7073
            - --data=/data
            - --scratch=/scratch
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: MP_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: MP_CPU
              value: "true"
            - name: NVIDIA_VISIBLE_DEVICES # no GPU, even where NVIDIA's container runtime is the default
              value: void
            - name: MP_EXPECT_WORKERS
              valueFrom:
                configMapKeyRef:
                  name: mp-worker
                  key: workers
            - name: MP_COORDINATOR
              value: mp-coordinator-0.mp-coordinators:7070,mp-coordinator-1.mp-coordinators:7070,mp-coordinator-2.mp-coordinators:7070
            - name: MP_TOKEN
              valueFrom:
                secretKeyRef:
                  name: mp-worker-token
                  key: token
            - name: XDG_CACHE_HOME # packs of images that lie in a folder without any
              value: /scratch
            - name: MP_CACHE
              value: /var/cache/mp
            - name: MP_CACHE_SIZE # in GB, below the sizeLimit of the volume cache: the worker sees only the free space of the node
              value: "22"
          ports:
            - name: ring
              containerPort: 7071
            - name: monitor
              containerPort: 7073
          startupProbe:
            httpGet:
              path: /healthz
              port: monitor
              scheme: HTTPS
            periodSeconds: 1
            failureThreshold: 120
          livenessProbe:
            httpGet:
              path: /healthz
              port: monitor
              scheme: HTTPS
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: monitor
              scheme: HTTPS
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            requests:
              cpu: "1"
              memory: 4Gi
              ephemeral-storage: 10Gi # an estimate; the sum of the sizeLimits would not fit on most nodes
            limits:
              memory: 8Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
              readOnly: true
            - name: scratch
              mountPath: /scratch
            - name: cache
              mountPath: /var/cache/mp
            - name: tmp
              mountPath: /tmp
            - name: shm
              mountPath: /dev/shm
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: mp-data
            readOnly: true
        - name: scratch
          emptyDir:
            sizeLimit: 20Gi
        - name: cache # twice MP_CACHE_SIZE: a dataset that is packed here evicts others only once its size is known
          emptyDir:
            sizeLimit: 44Gi
        - name: tmp # packing a read-only Parquet dataset buffers over 2 GiB here
          emptyDir:
            sizeLimit: 4Gi
        - name: shm
          emptyDir:
            medium: Memory
            sizeLimit: 1Gi
---
# The pod template is immutable, so what changes when the Job is scaled is kept here.
apiVersion: v1
kind: ConfigMap
metadata:
  name: mp-worker
  labels:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: worker
data:
  workers: "2"
