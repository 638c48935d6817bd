# Each attempt of `moves` prints its node and fails. `flaky` succeeds in its second run.
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {name: options}
spec:
  entrypoint: main
  executor: {serviceAccountName: unused}
  podDisruptionBudget: {minAvailable: 9}
  nodeSelector: {beta.kubernetes.io/os: linux}
  arguments: {parameters: [{name: code, value: "1"}]}
  templates:
    - name: main
      steps:
        - - {name: moves, template: moves, continueOn: {failed: true}}
          - {name: flaky, template: flaky}
          - {name: broken, template: broken, continueOn: {failed: true}}
        - - {name: last, template: last}
    - name: again
      steps: [[{name: first, template: first}], [{name: last, template: last}]]
    - name: moves
      retryStrategy: {limit: 2, affinity: {nodeAntiAffinity: {}}}
      container:
        image: busybox:1.36
        command: [sh, -c, "echo ran on $NODE; false"]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
    - name: flaky
      volumes: [{name: state, emptyDir: {}}]
      containerSet:
        retryStrategy: {retries: 2}
        volumeMounts: [{name: state, mountPath: /state}]
        containers:
          - {name: main, image: "busybox:1.36", command: [sh, -c, "! mkdir /state/ran"]}
          # The third attempt needs the files of both earlier ones.
          - {name: files, image: "busybox:1.36", command: [sh, -c, "echo >> seen; [ $(wc -l < seen) = 3 ]"]}
    - name: broken
      containerSet:
        retryStrategy: {retries: 1}
        containers: [{name: main, image: "busybox:1.36", command: [sh, -c, "exit 3"]}]
    - name: first
      container: {image: "busybox:1.36", command: ["true"]}
    - name: last
      container: {image: "busybox:1.36", command: [sh, -c, "exit {{workflow.parameters.code}}"]}
