apiVersion: v1
kind: ConfigMap
metadata: {name: artifact-repositories}
data:
  lab: |
    s3:
      endpoint: s3.test
      bucket: lab
      keyFormat: "runs/{{workflow.name}}"
      accessKeySecret: {name: keys, key: id}
      secretKeySecret: {name: keys, key: secret}
      caSecret: {name: keys, key: s3.crt}
---
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {name: buckets}
spec:
  entrypoint: main
  artifactRepositoryRef: {key: lab}
  templates:
    - name: main
      steps:
        - - {name: write, template: write}
        - - {name: list, template: list}
        - - name: read
            template: read
            arguments:
              parameters: [{name: keys, value: "{{steps.list.outputs.result}}"}]
              artifacts:
                - {name: packed, from: "{{steps.write.outputs.artifacts.packed}}"}
                - {name: note, from: "{{steps.write.outputs.artifacts.plain}}", subPath: "sub/a b+%ü.txt"}
                - {name: google, from: "{{steps.write.outputs.artifacts.google}}"}
    - name: write
      metrics:
        prometheus:
          - {name: writes, help: Finished writes, labels: [{key: status, value: "{{status}}"}], counter: {value: "1"}}
          - {name: seconds, help: Their duration, histogram: {buckets: [1000], value: "{{duration}}"}}
      script:
        image: busybox
        workingDir: /tmp
        command: [sh, -e]
        source: |
          mkdir -p tree/sub
          echo noted > "tree/sub/a b+%ü.txt"
          ln tree/sub/* tree/link.txt
          touch tree/sub/empty
          head -c 9000000 /dev/urandom > tree/large
          md5sum tree/large | sed s/tree/./ > tree/sum
      outputs:
        artifacts:
          - {name: packed, path: /tmp/tree, archive: {tar: {compressionLevel: 0}}}
          - {name: plain, path: /tmp/tree, archive: {none: {}}, s3: {key: plain/}}
          - {name: file, path: /tmp/tree/link.txt, archive: {none: {}}, s3: {key: one.txt}}
          - {name: absent, path: /absent, optional: true}
          - name: google
            path: /tmp/tree/sub
            archive: {none: {}}
            gcs: {bucket: lab, key: sub, serviceAccountKeySecret: {name: keys, key: account.json}}
    - name: list
      data:
        source: {artifactPaths: {name: all, s3: {key: plain}}}
        transformation: [{expression: 'filter(data, {# endsWith ".txt"})'}]
    - name: read
      inputs:
        parameters: [{name: keys}]
        artifacts:
          - {name: packed, path: /in/packed}
          - {name: note, path: /in/note}
          - {name: google, path: /in/google}
          - {name: plain, path: /in/plain, s3: {key: plain}}
          - {name: tgz, path: /in/tgz, archive: {none: {}}, s3: {key: runs/buckets/packed.tgz}}
          - {name: absent, path: /in/absent, optional: true, s3: {key: absent}}
          - {name: unsigned, path: /in/s3, s3: {endpoint: "s3.test:9000", insecure: true, bucket: public, key: open}}
          - {name: anonymous, path: /in/gcs, gcs: {bucket: public, key: open}}
      script:
        image: busybox
        command: [sh, -e]
        source: |
          for tree in packed plain; do cd /in/$tree; md5sum -c sum; test -f sub/empty; done
          gunzip -t < /in/tgz
          echo $(cat /in/note /in/plain/link.txt /in/google/*.txt /in/s3 /in/gcs) '{{inputs.parameters.keys}}'
