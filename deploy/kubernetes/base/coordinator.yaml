# The coordinators. A pod's name is its identity in raft, and its volume outlives it.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mp-coordinator
  labels:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: coordinator
spec:
  serviceName: mp-coordinators
  replicas: 3
  podManagementPolicy: Parallel # none is ready before a majority is there
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: mp
      app.kubernetes.io/component: coordinator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: mp
        app.kubernetes.io/component: coordinator
    spec:
      serviceAccountName: mp
      automountServiceAccountToken: false
      enableServiceLinks: false # they would be environment variables that begin with MP_
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor # else the third waits for ever where a node takes nobody
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: mp
              app.kubernetes.io/component: coordinator
      tolerations:
        - key: node.kubernetes.io/not-ready
          operator: Exists
          effect: NoExecute
          tolerationSeconds: 30
        - key: node.kubernetes.io/unreachable
          operator: Exists
          effect: NoExecute
          tolerationSeconds: 30
      containers:
        - name: coordinator
          image: mp
          args:
            - coordinator
            - --listen=0.0.0.0:7070 # also IPv6, and loopback, to which kubectl port-forward connects
            - --nats-listen=[$(POD_IP)]:7072
            - --monitor=[$(POD_IP)]:7073
            - --dismiss # when no job is left the workers' Job is complete, and their machines are free
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: MP_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: MP_PEERS
              value: mp-coordinator-0=mp-coordinator-0.mp-coordinators:7070,mp-coordinator-1=mp-coordinator-1.mp-coordinators:7070,mp-coordinator-2=mp-coordinator-2.mp-coordinators:7070
            - name: MP_MIN_WORKERS
              value: "1"
            - name: MP_DATA_DIR # variables, so that commands of `kubectl exec` get them too
              value: /var/lib/mp/coordinator
            - name: MP_RUNS
              value: /var/lib/mp/runs
            - name: NVIDIA_VISIBLE_DEVICES # no GPU, even where NVIDIA's container runtime is the default
              value: void
            - name: MP_COORDINATOR # for `kubectl exec ... -- mp jobs`
              value: mp-coordinator:7070
            - name: MP_TOKEN # the cluster's secret: whoever has it is a coordinator
              valueFrom:
                secretKeyRef:
                  name: mp-token
                  key: token
          ports:
            - name: grpc
              containerPort: 7070
            - name: nats
              containerPort: 7072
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
              cpu: 500m
              memory: 512Mi
              ephemeral-storage: 256Mi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: state
              mountPath: /var/lib/mp
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir:
            sizeLimit: 1Gi
  volumeClaimTemplates:
    - metadata:
        name: state
        labels:
          app.kubernetes.io/name: mp
          app.kubernetes.io/component: coordinator
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 50Gi
---
# A name for each coordinator, also while it is not ready: they must find each other to become so.
apiVersion: v1
kind: Service
metadata:
  name: mp-coordinators
  labels:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: coordinator
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: coordinator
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
---
# One name for all that are ready, for people and for what hands in jobs.
apiVersion: v1
kind: Service
metadata:
  name: mp-coordinator
  labels:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: coordinator
spec:
  selector:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: coordinator
  ports:
    - name: grpc
      port: 7070
      targetPort: grpc
