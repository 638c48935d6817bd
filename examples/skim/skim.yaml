# Lists the files, selects events in one container per file, merges the parts and plots them.
# The claim holds the ROOT files in data/ and skim.py in work/. This manifest also runs on Argo.
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata:
  generateName: skim-
  labels: {app: skim}
spec:
  entrypoint: main
  parallelism: 6
  arguments:
    parameters:
      - {name: image, value: "gaggle-skim:1"}
      - {name: volume, value: skim}
  podMetadata:
    labels: {app: skim}
  volumes:
    - name: shared
      persistentVolumeClaim: {claimName: "{{workflow.parameters.volume}}"}
  templates:
    - name: main
      steps:
        - - name: list
            template: skim
            arguments:
              parameters: [{name: step, value: list}]
        - - name: select
            template: skim
            withSequence: {count: "{{steps.list.outputs.result}}"}
            arguments:
              parameters: [{name: step, value: select}, {name: index, value: "{{item}}"}]
        - - name: merge
            template: skim
            arguments:
              parameters: [{name: step, value: merge}]
        - - name: plot
            template: skim
            arguments:
              parameters: [{name: step, value: plot}]
    - name: skim
      inputs:
        parameters: [{name: step}, {name: index, value: "0"}]
      container:
        image: "{{workflow.parameters.image}}"
        imagePullPolicy: IfNotPresent
        command: [python3, /work/skim.py, --files, /work/files.txt, --data, /data, --out, /work/out, --no-plot]
        args: ["{{inputs.parameters.step}}", --index, "{{inputs.parameters.index}}"]
        resources:
          requests: {cpu: 250m, memory: 256Mi}
          limits: {memory: 1Gi}
        volumeMounts:
          - {name: shared, subPath: work, mountPath: /work}
          - {name: shared, subPath: data, mountPath: /data, readOnly: true}
