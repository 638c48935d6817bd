apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {generateName: quota-}
spec:
  entrypoint: main
  templates:
    - name: main
      container:
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, "head -c 100000 /dev/urandom > /tmp/out; echo written"]
      outputs:
        artifacts: [{name: out, path: /tmp/out}]
