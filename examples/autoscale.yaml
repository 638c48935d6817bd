# A web server that scales with its load. See docs/autoscaling.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: server
spec:
  selector:
    matchLabels: {app: server}
  template:
    metadata:
      labels: {app: server}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: server
          image: busybox
          imagePullPolicy: IfNotPresent
          command:
            - sh
            - -c
            - |
              mkdir -p /www/cgi-bin
              printf '#!/bin/sh\necho; head -c 5000000 /dev/zero | sha256sum\n' > /www/cgi-bin/work
              chmod +x /www/cgi-bin/work
              exec httpd -f -p 8080 -h /www
          resources:
            requests: {cpu: 50m}
            limits: {cpu: 200m}
---
apiVersion: v1
kind: Service
metadata:
  name: server
spec:
  selector: {app: server}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: server
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: server}
  maxReplicas: 3
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: 50}
  behavior:
    scaleDown: {stabilizationWindowSeconds: 10}  # the default is 300
---
# The load, switched off at first.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: load
spec:
  replicas: 0
  selector:
    matchLabels: {app: load}
  template:
    metadata:
      labels: {app: load}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: load
          image: busybox
          imagePullPolicy: IfNotPresent
          command: [sh, -c, "for i in $(seq 5000); do wget -qO- http://server/cgi-bin/work || sleep 1; done"]
