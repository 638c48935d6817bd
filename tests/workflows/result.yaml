# Standard output with lines that Docker stores in several parts, compared with the same bytes from a file.
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {name: result}
spec:
  entrypoint: main
  templates:
    - name: main
      steps:
        - - {name: print, template: print}
        - - name: differs
            template: fail
            when: "{{=steps.print.outputs.result != steps.print.outputs.parameters.file}}"
    - name: print
      script:
        image: busybox
        command: [sh, -e]
        source: |
          line() { yes $1 | head -n $2 | tr -d '\n'; echo; }
          { line µµ_ 9000; line x 16384; echo; line € 6000; echo end; } | tee /file
      outputs:
        parameters: [{name: file, valueFrom: {path: /file}}]
    - name: fail
      container: {image: busybox, command: ["false"]}
