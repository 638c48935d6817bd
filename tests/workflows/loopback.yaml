# An input and a request, both to a server on the node's loopback.
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {name: loopback}
spec:
  entrypoint: main
  templates:
    - name: main
      steps: [[{name: input, template: input}, {name: request, template: request}]]
    - name: input
      inputs:
        artifacts: [{name: page, path: /page, http: {url: "http://localhost:8099/loopback.yaml"}}]
      container: {image: busybox, imagePullPolicy: Never, command: [grep, Workflow, /page]}
    - name: request
      http: {url: "http://127.0.0.1:8099/loopback.yaml", successCondition: response.body contains "Workflow"}
