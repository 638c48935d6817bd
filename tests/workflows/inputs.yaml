# Inputs in volumes and in the container, keys as paths, and logs as artifacts.
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {name: inputs}
spec:
  entrypoint: main
  archiveLogs: true
  volumeClaimTemplates:
    - {metadata: {name: work}, spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}}
  templates:
    - name: main
      steps:
        - - {name: stage, template: stage}
          - {name: print, template: print}
        - - name: use
            template: use
            arguments:
              artifacts: [{name: log, from: "{{steps.stage.outputs.artifacts.main-logs}}"}]
    - name: stage
      nodeSelector: {kubernetes.io/hostname: d1}
      inputs:
        artifacts:
          - {name: cuts, path: /scratch/new/cuts.txt, raw: {data: "pt>20\n"}}
          - {name: absent, path: /scratch/absent, optional: true, s3: {key: absent}}
      initContainers:
        - name: edit
          image: busybox
          command: [sed, -i, s/20/25/, /work/new/cuts.txt]
          volumeMounts: [{name: work, mountPath: /work}]
      script:
        image: busybox
        volumeMounts: [{name: work, mountPath: /scratch}]
        command: [sh, -e]
        source: |
          sed -i s/25/30/ /scratch/new/cuts.txt
          mkdir /lists; echo mu > /lists/a.txt; echo tau > /c.txt
          echo staged; echo warned >&2
      outputs:
        artifacts:
          - {name: lists, path: /lists, archive: {none: {}}, s3: {key: run/lists}}
          - {name: packed, path: /c.txt, s3: {key: run/c.tgz}}
    - name: print
      archiveLocation: {archiveLogs: false}
      container: {image: busybox, command: [sh, -c, "echo e | tee /b.txt"]}
      outputs:
        artifacts: [{name: b, path: /b.txt, archive: {none: {}}, s3: {key: run/more/b.txt}}]
    - name: use
      nodeSelector: {kubernetes.io/hostname: d2}
      securityContext: {runAsUser: 1000}
      inputs:
        artifacts:
          - {name: log, path: /in/log}
          - {name: one, path: /in/a.txt, s3: {key: run/lists/a.txt}}
          - {name: all, path: /in/all, s3: {key: run}}
          - {name: over, path: /root, s3: {key: run/lists}}
          - {name: shared, path: /scratch/tree, s3: {key: run/}}
      script:
        image: busybox
        volumeMounts: [{name: work, mountPath: /scratch}]
        command: [sh, -e]
        source: |
          cd /in
          sed -i s/mu/muon/ a.txt; mv a.txt b.txt; mv all moved; mv /scratch/tree /scratch/moved
          test ! -e /scratch/absent
          echo found $(cat /scratch/new/cuts.txt b.txt moved/lists/a.txt moved/more/b.txt /root/a.txt /scratch/moved/more/b.txt) \
            $(tar xzOf moved/c.tgz) $(sort log)
