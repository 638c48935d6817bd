apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata: {name: library}
spec:
  entrypoint: main
  templates:
    - name: main
      steps:
        - - {name: ask, template: ask}
          - {name: fetch, template: fetch}
        - - name: create
            template: create
            arguments:
              parameters: [{name: answer, value: "{{steps.ask.outputs.parameters.answer}}"}]
    - name: ask
      suspend: {}
      outputs:
        parameters: [{name: answer, valueFrom: {supplied: {}}}]
    - name: fetch
      http:
        url: http://d1:8099/library.yaml
        successCondition: response.statusCode == 200 && response.body contains "library"
    - name: create
      inputs:
        parameters: [{name: answer}]
      resource:
        action: create
        setOwnerReference: true
        successCondition: data.answer > 41, kind in (ConfigMap, Secret)
        manifest: |
          apiVersion: v1
          kind: ConfigMap
          metadata: {generateName: answer-}
          data: {answer: "{{inputs.parameters.answer}}"}
      outputs:
        parameters: [{name: stored, globalName: stored, valueFrom: {jsonPath: "is {.data.answer}"}}]
    - name: sleep
      container: {image: busybox, command: [sh, -c, "trap 'exit 143' TERM; echo asleep; sleep 600 & wait"]}
    - name: missing-input
      inputs:
        artifacts: [{name: web, path: /web, http: {url: "http://d1:8099/missing"}}]
      container: {image: busybox, command: ["true"]}
