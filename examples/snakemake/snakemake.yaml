apiVersion: v1
kind: ServiceAccount
metadata: {name: snakemake}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: snakemake}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects: [{kind: ServiceAccount, name: snakemake, namespace: default}]
---
# Snakemake itself. It runs in a pod so that it sees the volume at the same path as its jobs.
apiVersion: v1
kind: Pod
metadata: {name: snakemake}
spec:
  restartPolicy: Never
  serviceAccountName: snakemake
  containers:
    - name: main
      image: gaggle-snakemake:1
      workingDir: /data/workflow
      command: [python, -m, snakemake]
      args:
        - --executor=kubernetes
        - --jobs=3
        - --container-image=gaggle-snakemake:1
        - --kubernetes-persistent-volumes=data:/data
        - --default-storage-provider=fs
        - --default-storage-prefix=/data/results
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
