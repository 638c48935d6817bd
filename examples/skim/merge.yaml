# All parts into one table and one plot. NAME, IMAGE and VOLUME are filled in by `submit`.
apiVersion: batch/v1
kind: Job
metadata:
  name: NAME
  labels: {app: skim}
spec:
  backoffLimit: 5
  template:
    metadata:
      labels: {app: skim, skim: NAME}
    spec:
      restartPolicy: Never
      containers:
        - name: merge
          image: IMAGE
          imagePullPolicy: IfNotPresent
          command: [python3, /work/skim.py, merge, --files, /work/files.txt, --out, /work/out]
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: shared, subPath: work, mountPath: /work}
      volumes:
        - {name: shared, persistentVolumeClaim: {claimName: VOLUME}}
