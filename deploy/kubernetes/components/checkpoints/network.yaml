# S3 may have any address. An ipBlock need not match pods, so a server in this cluster has a peer of its own.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mp-checkpoints
  labels:
    app.kubernetes.io/name: mp
    app.kubernetes.io/component: coordinator
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: mp
      app.kubernetes.io/component: coordinator
  policyTypes: [Egress]
  egress:
    - to:
        - ipBlock:
            cidr: 0.0.0.0/0
            except: [169.254.0.0/16] # metadata services
        - ipBlock:
            cidr: ::/0
            except: ["fd00:ec2::/32"]
        - namespaceSelector: {}
      ports:
        - port: 443
          protocol: TCP
