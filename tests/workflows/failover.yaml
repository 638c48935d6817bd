# On the node `victim`, the second step never ends.
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {name: failover}
spec:
  entrypoint: main
  templates:
    - name: main
      steps:
        - - {name: first, template: first}
        - - name: second
            template: second
            arguments:
              artifacts: [{name: token, from: "{{steps.first.outputs.artifacts.token}}"}]
    - name: first
      script: {image: busybox, command: [sh], source: "echo made by first > /token"}
      outputs:
        artifacts: [{name: token, path: /token}]
    - name: second
      inputs:
        artifacts: [{name: token, path: /token}]
      script:
        image: busybox
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        command: [sh]
        source: |
          [ $NODE != {{workflow.parameters.victim}} ] || { trap 'exit 0' TERM; echo stuck; sleep 600 & wait; }
          cat /token
