apiVersion: v1
kind: Namespace
metadata:
  labels:
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: team-a
---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: mp
  namespace: team-a
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/component: coordinator
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: mp-coordinator
  namespace: team-a
spec:
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/component: coordinator
      app.kubernetes.io/name: mp
  serviceName: mp-coordinators
  template:
    metadata:
      labels:
        app.kubernetes.io/component: coordinator
        app.kubernetes.io/instance: mp
        app.kubernetes.io/managed-by: kustomize
        app.kubernetes.io/name: mp
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - coordinator
        - --listen=0.0.0.0:7070
        - --monitor=[$(POD_IP)]:7073
        - --dismiss
        env:
        - name: NATS_TOKEN
          valueFrom:
            secretKeyRef:
              key: nats
              name: mp-token
        - name: MP_NATS
          value: nats://$(NATS_TOKEN)@mp-nats:4222
        - name: MP_PEERS
          value: mp-coordinator-0=mp-coordinator-0.mp-coordinators:7070,mp-coordinator-1=mp-coordinator-1.mp-coordinators:7070,mp-coordinator-2=mp-coordinator-2.mp-coordinators:7070
        - name: MP_MIN_WORKERS
          value: "1"
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: MP_ID
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: MP_DATA_DIR
          value: /var/lib/mp/coordinator
        - name: MP_RUNS
          value: /var/lib/mp/runs
        - name: NVIDIA_VISIBLE_DEVICES
          value: void
        - name: MP_COORDINATOR
          value: mp-coordinator:7070
        - name: MP_TOKEN
          valueFrom:
            secretKeyRef:
              key: token
              name: mp-token
        image: registry.example/mp:1.2@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /healthz
            port: monitor
            scheme: HTTPS
          periodSeconds: 10
          timeoutSeconds: 5
        name: coordinator
        ports:
        - containerPort: 7070
          name: grpc
        - containerPort: 7073
          name: monitor
        readinessProbe:
          failureThreshold: 2
          httpGet:
            path: /readyz
            port: monitor
            scheme: HTTPS
          periodSeconds: 2
          timeoutSeconds: 2
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: 500m
            ephemeral-storage: 256Mi
            memory: 512Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 120
          httpGet:
            path: /healthz
            port: monitor
            scheme: HTTPS
          periodSeconds: 1
        volumeMounts:
        - mountPath: /var/lib/mp
          name: state
        - mountPath: /tmp
          name: tmp
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: mp
      terminationGracePeriodSeconds: 30
      tolerations:
      - effect: NoExecute
        key: node.kubernetes.io/not-ready
        operator: Exists
        tolerationSeconds: 30
      - effect: NoExecute
        key: node.kubernetes.io/unreachable
        operator: Exists
        tolerationSeconds: 30
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: coordinator
            app.kubernetes.io/name: mp
        maxSkew: 1
        nodeTaintsPolicy: Honor
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
      volumes:
      - emptyDir:
          sizeLimit: 1Gi
        name: tmp
  volumeClaimTemplates:
  - metadata:
      labels:
        app.kubernetes.io/component: coordinator
        app.kubernetes.io/name: mp
      name: state
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 50Gi
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: coordinator
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: mp-coordinators
  namespace: team-a
spec:
  clusterIP: None
  ports:
  - name: grpc
    port: 7070
    targetPort: grpc
  - name: nats
    port: 7072
    targetPort: nats
  - name: monitor
    port: 7073
    targetPort: monitor
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: coordinator
    app.kubernetes.io/name: mp
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: coordinator
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: mp-coordinator
  namespace: team-a
spec:
  ports:
  - name: grpc
    port: 7070
    targetPort: grpc
  selector:
    app.kubernetes.io/component: coordinator
    app.kubernetes.io/name: mp
---
apiVersion: v1
data:
  workers: "4"
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/component: worker
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
    job-key: 9797762b
  name: mp-worker-9797762b
  namespace: team-a
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/component: coordinator
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: mp-coordinator
  namespace: team-a
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: coordinator
      app.kubernetes.io/name: mp
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/component: worker
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
    job-key: 9797762b
  name: mp-worker-9797762b
  namespace: team-a
spec:
  minAvailable: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: worker
      app.kubernetes.io/name: mp
      job-key: 9797762b
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: mp
  namespace: team-a
spec:
  egress:
  - ports:
    - port: 53
      protocol: UDP
    - port: 53
      protocol: TCP
    - port: 5353
      protocol: UDP
    - port: 5353
      protocol: TCP
  - ports:
    - port: grpc
      protocol: TCP
    - port: nats
      protocol: TCP
    to:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: coordinator
          app.kubernetes.io/name: mp
  podSelector:
    matchLabels:
      app.kubernetes.io/name: mp
  policyTypes:
  - Ingress
  - Egress
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/component: coordinator
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: mp-coordinator
  namespace: team-a
spec:
  ingress:
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: mp
    ports:
    - port: grpc
      protocol: TCP
    - port: nats
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/component: coordinator
      app.kubernetes.io/name: mp
  policyTypes:
  - Ingress
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/component: worker
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
    job-key: 9797762b
  name: mp-worker-9797762b
  namespace: team-a
spec:
  egress:
  - ports:
    - port: ring
      protocol: TCP
    to:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: worker
          app.kubernetes.io/name: mp
  ingress:
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: worker
          app.kubernetes.io/name: mp
    ports:
    - port: ring
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/component: worker
      app.kubernetes.io/name: mp
  policyTypes:
  - Ingress
  - Egress
---
apiVersion: v1
data:
  nats.conf: |
    listen: 0.0.0.0:4222
    http: 0.0.0.0:8222
    authorization { token: $NATS_TOKEN }
    jetstream { store_dir: /data, max_file_store: 8G }
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/component: nats
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: mp-nats
  namespace: team-a
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/component: nats
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: mp-nats
  namespace: team-a
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: nats
      app.kubernetes.io/name: mp
  serviceName: mp-nats
  template:
    metadata:
      labels:
        app.kubernetes.io/component: nats
        app.kubernetes.io/instance: mp
        app.kubernetes.io/managed-by: kustomize
        app.kubernetes.io/name: mp
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - --config
        - /etc/nats/nats.conf
        env:
        - name: NATS_TOKEN
          valueFrom:
            secretKeyRef:
              key: nats
              name: mp-token
        image: nats:2.15.2-alpine
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /healthz?js-enabled-only=true
            port: health
          periodSeconds: 10
          timeoutSeconds: 5
        name: nats
        ports:
        - containerPort: 4222
          name: client
        - containerPort: 8222
          name: health
        readinessProbe:
          httpGet:
            path: /healthz
            port: health
          periodSeconds: 5
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 100m
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 120
          httpGet:
            path: /healthz
            port: health
          periodSeconds: 1
        volumeMounts:
        - mountPath: /data
          name: store
        - mountPath: /etc/nats
          name: config
          readOnly: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: mp
      terminationGracePeriodSeconds: 30
      volumes:
      - configMap:
          name: mp-nats
        name: config
  volumeClaimTemplates:
  - metadata:
      name: store
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: nats
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: mp-nats
  namespace: team-a
spec:
  ports:
  - name: client
    port: 4222
    targetPort: client
  selector:
    app.kubernetes.io/component: nats
    app.kubernetes.io/name: mp
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/component: nats
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: mp-nats
  namespace: team-a
spec:
  ingress:
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: mp
    ports:
    - port: client
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/component: nats
      app.kubernetes.io/name: mp
  policyTypes:
  - Ingress
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
  name: mp-to-nats
  namespace: team-a
spec:
  egress:
  - ports:
    - port: client
      protocol: TCP
    to:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: nats
          app.kubernetes.io/name: mp
  podSelector:
    matchLabels:
      app.kubernetes.io/name: mp
  policyTypes:
  - Egress
---
apiVersion: batch/v1
kind: Job
metadata:
  labels:
    app.kubernetes.io/component: client
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
    job-key: 9797762b
  name: mp-submit-9797762b
  namespace: team-a
spec:
  backoffLimit: 6
  podFailurePolicy:
    rules:
    - action: Ignore
      onPodConditions:
      - status: "True"
        type: DisruptionTarget
    - action: Ignore
      onExitCodes:
        containerName: submit
        operator: In
        values:
        - 85
    - action: FailJob
      onExitCodes:
        containerName: submit
        operator: In
        values:
        - 1
        - 64
  podReplacementPolicy: Failed
  template:
    metadata:
      labels:
        app.kubernetes.io/component: client
        app.kubernetes.io/instance: mp
        app.kubernetes.io/managed-by: kustomize
        app.kubernetes.io/name: mp
        job-key: 9797762b
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - submit
        - --job=/etc/mp/job.yaml
        - --watch
        - --wait-for-copy
        - --release-workers
        - --upload=false
        - /data
        env:
        - name: MP_KEY
          value: 9797762b
        - name: MP_MIN_WORKERS
          value: "2"
        - name: MP_WAIT
          value: 1h
        - name: XDG_CACHE_HOME
          value: /tmp
        - name: NVIDIA_VISIBLE_DEVICES
          value: void
        - name: MP_COORDINATOR
          value: mp-coordinator:7070
        - name: MP_TOKEN
          valueFrom:
            secretKeyRef:
              key: token
              name: mp-client-token
        image: registry.example/mp:1.2@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
        name: submit
        resources:
          limits:
            memory: 8Gi
          requests:
            cpu: 100m
            ephemeral-storage: 1Gi
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /etc/mp
          name: job
          readOnly: true
        - mountPath: /data
          name: data
          readOnly: true
        - mountPath: /tmp
          name: tmp
      enableServiceLinks: false
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: mp
      volumes:
      - name: data
        persistentVolumeClaim:
          claimName: mp-data
          readOnly: true
      - configMap:
          name: mp-job-9797762b-6d484804
        name: job
      - emptyDir:
          sizeLimit: 24Gi
        name: tmp
---
apiVersion: v1
data:
  job.yaml: |
    model: scenenet
    epochs: 3
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/component: client
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
    job-key: 9797762b
  name: mp-job-9797762b-6d484804
  namespace: team-a
---
apiVersion: jobset.x-k8s.io/v1alpha2
kind: JobSet
metadata:
  labels:
    app.kubernetes.io/component: worker
    app.kubernetes.io/instance: mp
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/name: mp
    app.kubernetes.io/version: "1.2"
    job-key: 9797762b
  name: mp-9797762b-dd0e9aeb
  namespace: team-a
spec:
  failurePolicy:
    maxRestarts: 10
    rules:
    - action: FailJobSet
      name: configuration
      onJobFailureReasons:
      - PodFailurePolicy
      - FailedIndexes
  network:
    enableDNSHostnames: false
  replicatedJobs:
  - name: worker
    replicas: 1
    template:
      metadata:
        labels:
          app.kubernetes.io/component: worker
          app.kubernetes.io/name: mp
      spec:
        backoffLimitPerIndex: 20
        completionMode: Indexed
        completions: 4
        parallelism: 4
        podFailurePolicy:
          rules:
          - action: Ignore
            onPodConditions:
            - status: "True"
              type: DisruptionTarget
          - action: Ignore
            onExitCodes:
              containerName: worker
              operator: In
              values:
              - 85
          - action: FailIndex
            onExitCodes:
              containerName: worker
              operator: In
              values:
              - 64
        podReplacementPolicy: Failed
        template:
          metadata:
            labels:
              app.kubernetes.io/component: worker
              app.kubernetes.io/instance: mp
              app.kubernetes.io/managed-by: kustomize
              app.kubernetes.io/name: mp
              job-key: 9797762b
          spec:
            automountServiceAccountToken: false
            containers:
            - args:
              - worker
              - --listen=[$(POD_IP)]:7071
              - --monitor=[$(POD_IP)]:7073
              - --data=/data
              - --scratch=/scratch
              - --job-key=9797762b
              - --then-share
              env:
              - name: MP_COORDINATOR
                value: mp-coordinator-0.mp-coordinators:7070,mp-coordinator-1.mp-coordinators:7070,mp-coordinator-2.mp-coordinators:7070
              - name: MP_EXPECT_WORKERS
                valueFrom:
                  configMapKeyRef:
                    key: workers
                    name: mp-worker-9797762b
              - name: MP_GPU
                value: "0"
              - name: MP_EXPECT_GPU
                value: "true"
              - name: POD_IP
                valueFrom:
                  fieldRef:
                    fieldPath: status.podIP
              - name: MP_NAME
                valueFrom:
                  fieldRef:
                    fieldPath: metadata.name
              - name: MP_TOKEN
                valueFrom:
                  secretKeyRef:
                    key: token
                    name: mp-worker-token
              - name: XDG_CACHE_HOME
                value: /scratch
              - name: MP_CACHE
                value: /var/cache/mp
              - name: MP_CACHE_SIZE
                value: "22"
              image: registry.example/mp:1.2@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
              livenessProbe:
                failureThreshold: 6
                httpGet:
                  path: /healthz
                  port: monitor
                  scheme: HTTPS
                periodSeconds: 10
                timeoutSeconds: 5
              name: worker
              ports:
              - containerPort: 7071
                name: ring
              - containerPort: 7073
                name: monitor
              readinessProbe:
                failureThreshold: 2
                httpGet:
                  path: /readyz
                  port: monitor
                  scheme: HTTPS
                periodSeconds: 2
                timeoutSeconds: 2
              resources:
                limits:
                  memory: 48Gi
                  nvidia.com/gpu: 1
                requests:
                  cpu: "6"
                  ephemeral-storage: 10Gi
                  memory: 24Gi
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              startupProbe:
                failureThreshold: 120
                httpGet:
                  path: /healthz
                  port: monitor
                  scheme: HTTPS
                periodSeconds: 1
              volumeMounts:
              - mountPath: /data
                name: data
                readOnly: true
              - mountPath: /scratch
                name: scratch
              - mountPath: /var/cache/mp
                name: cache
              - mountPath: /tmp
                name: tmp
              - mountPath: /dev/shm
                name: shm
            enableServiceLinks: false
            restartPolicy: Never
            securityContext:
              fsGroup: 65532
              fsGroupChangePolicy: OnRootMismatch
              runAsGroup: 65532
              runAsNonRoot: true
              runAsUser: 65532
              seccompProfile:
                type: RuntimeDefault
            serviceAccountName: mp
            terminationGracePeriodSeconds: 60
            tolerations:
            - effect: NoExecute
              key: node.kubernetes.io/not-ready
              operator: Exists
              tolerationSeconds: 15
            - effect: NoExecute
              key: node.kubernetes.io/unreachable
              operator: Exists
              tolerationSeconds: 15
            - effect: NoSchedule
              key: nvidia.com/gpu
              operator: Exists
            volumes:
            - name: data
              persistentVolumeClaim:
                claimName: mp-data
                readOnly: true
            - emptyDir:
                medium: Memory
                sizeLimit: 8Gi
              name: shm
            - emptyDir:
                sizeLimit: 20Gi
              name: scratch
            - emptyDir:
                sizeLimit: 44Gi
              name: cache
            - emptyDir:
                sizeLimit: 4Gi
              name: tmp
  ttlSecondsAfterFinished: 86400
