# One container per file: each takes the line of the list that its index names.
# NAME, IMAGE, FILES, PARALLEL and VOLUME are filled in by `submit`.
apiVersion: batch/v1
kind: Job
metadata:
  name: NAME
  labels: {app: skim}
spec:
  completionMode: Indexed
  completions: FILES
  parallelism: PARALLEL
  # A desktop that is switched off costs its containers; they are done again elsewhere.
  backoffLimit: 50
  template:
    metadata:
      labels: {app: skim, skim: NAME}
    spec:
      restartPolicy: Never
      containers:
        - name: select
          image: IMAGE
          imagePullPolicy: IfNotPresent
          command: [python3, /work/skim.py, select, --files, /work/files.txt, --data, /data, --out, /work/out]
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: shared, subPath: work, mountPath: /work}
            - {name: shared, subPath: data, mountPath: /data, readOnly: true}
      volumes:
        - {name: shared, persistentVolumeClaim: {claimName: VOLUME}}
