apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {name: errors}
spec:
  entrypoint: main
  templates:
    - name: main
      steps:
        - - name: write
            template: write
            arguments:
              parameters: [{name: bucket, value: "{{item.bucket}}"}, {name: key, value: "{{item.key}}"}]
            withItems:
              - {bucket: lab, key: wrong}
              - {bucket: lab, key: missing}
              - {bucket: lab, key: s3.crt}
              - {bucket: "a/../b", key: secret}
          - name: unsigned
            template: read
            arguments:
              artifacts: [{name: in, s3: {endpoint: "s3.test:9000", insecure: true, bucket: lab, key: one.txt}}]
          - name: untrusted
            template: read
            arguments:
              artifacts: [{name: in, s3: {endpoint: s3.test, bucket: public, key: open}}]
          - name: google
            template: read
            arguments:
              artifacts: [{name: in, gcs: {bucket: lab, key: sub, serviceAccountKeySecret: {name: keys, key: secret}}}]
    - name: write
      inputs:
        parameters: [{name: bucket}, {name: key}]
      container: {image: busybox, command: [touch, /tmp/out]}
      outputs:
        artifacts:
          - name: out
            path: /tmp/out
            optional: true
            s3:
              endpoint: s3.test:9000
              insecure: true
              bucket: "{{inputs.parameters.bucket}}"
              key: out
              accessKeySecret: {name: keys, key: id}
              secretKeySecret: {name: keys, key: "{{inputs.parameters.key}}"}
    - name: read
      inputs:
        artifacts: [{name: in, path: /in, optional: true}]
      container: {image: busybox, command: ["true"]}
