# A web service that keeps notes in a shared volume. See docs/chaos.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: notes}
data:
  # Appends the query to the notes, and answers with all of them.
  add: |
    #!/bin/sh
    echo "$QUERY_STRING" >> /data/notes
    printf 'Content-Type: text/plain\n\n'
    cat /data/notes
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes}
spec:
  replicas: 5
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: busybox
          command: [httpd, -f, -p, "8080", -h, /www]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
          volumeMounts:
            - {name: scripts, mountPath: /www/cgi-bin}
            - {name: data, mountPath: /data}
      volumes:
        - {name: scripts, configMap: {name: notes, defaultMode: 0755}}
        - {name: data, persistentVolumeClaim: {claimName: notes}}
---
apiVersion: v1
kind: Service
metadata: {name: notes}
spec:
  selector: {app: notes}
  ports: [{port: 80, targetPort: 8080}]
