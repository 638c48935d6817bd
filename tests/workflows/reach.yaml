# An input and a request to the Service `web` in the namespace `reach`. One input is fetched on the server's node.
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {name: reach}
spec:
  entrypoint: allowed
  templates:
    - name: allowed
      steps:
        - - {name: near, template: input, arguments: {parameters: [{name: node, value: d1}, {name: host, value: web}]}}
          - name: far
            template: input
            arguments: {parameters: [{name: node, value: d2}, {name: host, value: web.reach.svc.cluster.local}]}
        - - {name: request, template: request, arguments: {parameters: [{name: url, value: "http://web"}]}}
    - name: forbidden
      steps:
        - - name: input
            template: input
            arguments: {parameters: [{name: node, value: d1}, {name: host, value: "{{item}}"}]}
            withItems: [web.reach, "0.0.0.0:8099"]
          - name: request
            template: request
            arguments: {parameters: [{name: url, value: "http://{{item}}/reach.yaml"}]}
            withItems: [web.reach, "127.0.0.1:8099"]
    - name: many
      steps:
        - - name: request
            template: request
            arguments: {parameters: [{name: url, value: "http://web:81"}]}
            withSequence: {count: 33}
    - name: input
      nodeSelector: {kubernetes.io/hostname: "{{inputs.parameters.node}}"}
      inputs:
        parameters: [{name: node}, {name: host}]
        artifacts: [{name: page, path: /page, http: {url: "http://{{inputs.parameters.host}}"}}]
      container: {image: busybox, command: [grep, served, /page]}
    - name: request
      inputs: {parameters: [{name: url}]}
      http: {url: "{{inputs.parameters.url}}", timeoutSeconds: 600, successCondition: response.body contains "served"}
