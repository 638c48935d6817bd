# Lists items, processes each in its own pod, and adds up the results.
#   gaggle workflow submit examples/workflow.yaml -p count=5 --watch
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata:
  generateName: squares-
spec:
  entrypoint: main
  arguments:
    parameters:
      - {name: count, value: "3"}
  templates:
    - name: main
      dag:
        tasks:
          - name: list
            template: list
          - name: square
            template: square
            depends: list
            withParam: "{{tasks.list.outputs.result}}"
            arguments:
              parameters: [{name: number, value: "{{item}}"}]
          - name: report
            template: report
            depends: square
            arguments:
              parameters: [{name: total, value: "{{=sum(fromJSON(tasks.square.outputs.result))}}"}]
    - name: list
      script:
        image: busybox
        command: [sh]
        source: echo "[$(seq -s , {{workflow.parameters.count}})]"
    - name: square
      inputs:
        parameters: [{name: number}]
      script:
        image: busybox
        command: [sh]
        source: |
          echo "working on {{inputs.parameters.number}}" >&2
          echo $(( {{inputs.parameters.number}} * {{inputs.parameters.number}} ))
    - name: report
      inputs:
        parameters: [{name: total}]
      container:
        image: busybox
        command: [echo, "the total is {{inputs.parameters.total}}"]
