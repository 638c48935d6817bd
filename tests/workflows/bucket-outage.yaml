# The Service leads to a port of the S3 server's host that refuses connections, until the test corrects it.
apiVersion: v1
kind: Service
metadata: {name: minio}
spec: {ports: [{port: 9000}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: minio, labels: {kubernetes.io/service-name: minio}}
addressType: IPv4
endpoints: [{addresses: [S3_ADDRESS]}]
ports: [{port: 9001}]
---
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {name: outage}
spec:
  entrypoint: main
  templates:
    - name: main
      container: {image: busybox, command: [sh, -c, "echo kept > /tmp/out"]}
      outputs:
        artifacts:
          - name: out
            path: /tmp/out
            archive: {none: {}}
            s3:
              endpoint: minio:9000
              insecure: true
              bucket: lab
              key: after//outage
              accessKeySecret: {name: keys, key: id}
              secretKeySecret: {name: keys, key: secret}
