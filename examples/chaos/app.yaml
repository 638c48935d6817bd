# Redis on a local claim, and a pod from which client.sh reaches it. See docs/chaos.md.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  serviceName: redis
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      containers:
        - name: redis
          image: redis
          workingDir: /data
          command:
            - sh
            - -c
            - |
              # A power loss can leave an incomplete write at the end of the log.
              [ ! -d appendonlydir ] || echo y | redis-check-aof --fix appendonlydir/*.manifest
              # With Redis's default, everysec, it also takes writes that were acknowledged.
              exec redis-server --appendonly yes --appendfsync always --protected-mode no
          readinessProbe: {exec: {command: [redis-cli, -e, ping]}, periodSeconds: 2, timeoutSeconds: 2}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        storageClassName: local
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
---
apiVersion: v1
kind: Service
metadata: {name: redis}
spec:
  selector: {app: redis}
  ports: [{port: 6379}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: client}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: client, image: redis, command: [sleep, 365d]}]
