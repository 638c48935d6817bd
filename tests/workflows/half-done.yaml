# The second step waits for `Desktop::unblock_jobs`. Each step records its run for `Bench::expect_runs`.
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {name: half-done}
spec:
  entrypoint: main
  volumes: [{name: runs, hostPath: {path: /run/counted, type: DirectoryOrCreate}}]
  templates:
    - name: main
      steps:
        - - {name: first, template: first}
        - - name: second
            template: second
            arguments:
              parameters: [{name: text, value: "{{steps.first.outputs.parameters.text}}"}]
              artifacts: [{name: file, from: "{{steps.first.outputs.artifacts.file}}"}]
    - name: first
      script:
        image: busybox:1.36
        command: [sh]
        volumeMounts: [{name: runs, mountPath: /counted}]
        source: |
          echo "first step's log"
          echo "first step's artifact" > /file
          echo "first step's parameter" > /text
          echo first >> /counted/runs
      outputs:
        parameters: [{name: text, valueFrom: {path: /text}}]
        artifacts: [{name: file, path: /file}]
    - name: second
      # The fixtures do not hold Docker's state, so there the first attempt fails without its container.
      retryStrategy: {limit: 1}
      inputs:
        parameters: [{name: text}]
        artifacts: [{name: file, path: /file}]
      script:
        image: busybox:1.36
        command: [sh]
        volumeMounts: [{name: runs, mountPath: /counted}]
        source: |
          echo waiting
          until [ -e /counted/go ]; do sleep 0.2; done
          echo "$(cat /file), {{inputs.parameters.text}}"
          echo second >> /counted/runs
