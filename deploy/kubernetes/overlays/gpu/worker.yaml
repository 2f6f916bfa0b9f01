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
            - name: MP_CPU
              $patch: delete
            - name: NVIDIA_VISIBLE_DEVICES # the device plugin sets it
              $patch: delete
            - name: MP_GPU
              value: "0" # of those that the container sees, which is one
            - name: MP_EXPECT_GPU # the driver of a new node may not be ready yet
              value: "true"
          resources:
            requests:
              cpu: "6"
              memory: 24Gi
            limits:
              memory: 48Gi
              nvidia.com/gpu: 1
      volumes:
        - name: shm
          emptyDir:
            medium: Memory
            sizeLimit: 8Gi
