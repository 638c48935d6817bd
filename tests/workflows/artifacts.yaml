apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {name: artifacts}
spec:
  entrypoint: main
  volumeClaimTemplates:
    - metadata: {name: work}
      spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
  templates:
    - name: main
      steps:
        - - {name: write, template: write}
        - - name: read
            template: read
            arguments:
              parameters: [{name: sum, value: "{{steps.write.outputs.parameters.sum}}"}]
              artifacts:
                - {name: tree, from: "{{steps.write.outputs.artifacts.tree}}"}
                - {name: note, from: "{{steps.write.outputs.artifacts.tree}}", subPath: sub/note}
    - name: write
      nodeSelector: {kubernetes.io/hostname: d1}
      script:
        image: busybox
        workingDir: /tmp
        volumeMounts: [{name: work, mountPath: /work}]
        command: [sh, -e]
        source: |
          mkdir -p tree/sub
          echo noted > tree/sub/note
          head -c 9000000 /dev/urandom > tree/large
          md5sum < tree/large > /work/sum
          ln -s /work/sum link
      outputs:
        parameters:
          - {name: sum, valueFrom: {path: link}}
          - {name: absent, globalName: absent, valueFrom: {path: /absent, default: defaulted}}
        artifacts:
          - {name: tree, path: /tmp/tree}
          - {name: absent, path: /absent, optional: true}
    - name: read
      nodeSelector: {kubernetes.io/hostname: d2}
      podSpecPatch: "containers: [{name: main, securityContext: {runAsUser: 1000, readOnlyRootFilesystem: true}}]"
      sidecars:
        - {name: idle, image: busybox, command: [sh, -c, "trap 'exit 1' TERM; sleep 600 & wait"]}
        - {name: short, image: busybox, command: [sh, -c, exit]}
      inputs:
        parameters: [{name: sum}]
        artifacts:
          - {name: tree, path: /in/tree}
          - {name: note, path: /in/note}
          - {name: raw, path: /in/raw, mode: 493, raw: {data: "#!/bin/sh\necho raw"}}
          - {name: web, path: /in/web, http: {url: "http://d1:8099/artifacts.yaml"}}
      script:
        image: busybox
        volumeMounts: [{name: work, mountPath: /work}]
        command: [sh, -e]
        source: |
          test "$(md5sum < /in/tree/large)" = "{{inputs.parameters.sum}}"
          test "$(cat /work/sum)" = "{{inputs.parameters.sum}}"
          echo $(cat /in/note; /in/raw; head -1 /in/web) {{workflow.outputs.parameters.absent}}
