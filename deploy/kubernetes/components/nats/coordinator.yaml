apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mp-coordinator
spec:
  template:
    spec:
      containers:
        - name: coordinator
          args:
            - coordinator
            - --listen=0.0.0.0:7070
            - --monitor=[$(POD_IP)]:7073
            - --dismiss
          env:
            - name: NATS_TOKEN
              valueFrom:
                secretKeyRef:
                  name: mp-token
                  key: nats
            - name: MP_NATS # not a flag: the node's users see command lines
              value: nats://$(NATS_TOKEN)@mp-nats:4222
          ports:
            - $patch: delete
              containerPort: 7072
