# A server that only its own namespace may reach. Port 81 never answers.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: own-namespace}
spec: {podSelector: {}, ingress: [{from: [{podSelector: {}}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  nodeName: d1
  terminationGracePeriodSeconds: 0
  containers:
    - name: web
      image: busybox:1.36
      command: [sh, -c, "echo served > /tmp/index.html; httpd -p 8080 -h /tmp; nc -ll -p 8081 -e sleep 600"]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{name: page, port: 80, targetPort: 8080}, {name: silent, port: 81, targetPort: 8081}]
