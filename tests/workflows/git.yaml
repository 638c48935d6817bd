# Git inputs from a Service: port 9418 has Git's own protocol, and port 8080 HTTP with a password.
apiVersion: v1
kind: Secret
metadata: {name: git}
stringData: {user: ann, password: "let'me$in\n"}
---
apiVersion: v1
kind: Service
metadata: {name: git}
spec: {selector: {app: git}, ports: [{name: git, port: 9418}, {name: http, port: 8080}]}
---
apiVersion: v1
kind: Pod
metadata: {name: git, labels: {app: git}}
spec:
  nodeName: d1
  terminationGracePeriodSeconds: 0
  containers:
    - name: git
      image: buildpack-deps:bookworm-scm
      readinessProbe: {tcpSocket: {port: 9418}, periodSeconds: 1}
      command:
        - sh
        - -ec
        - |
          git config --global user.name test; git config --global user.email test@example.invalid
          commit() { echo $1 > file; git add file; git commit -qm $1; }
          git init -qb main /srv/sub; cd /srv/sub; commit sub
          git init -qb main /srv/lab; cd /srv/lab; commit first; git tag v1
          git checkout -qb side; commit side; git checkout -q --detach; commit pulled; git update-ref refs/pull/1/head HEAD
          git checkout -q main
          git config -f .gitmodules submodule.sub.path sub; git config -f .gitmodules submodule.sub.url ../sub
          git add .gitmodules; git update-index --add --cacheinfo "160000,$(git -C ../sub rev-parse HEAD),sub"; commit last
          git update-server-info
          echo "/:ann:let'me\$in" > /httpd.conf; httpd -p 8080 -h /srv -c /httpd.conf
          exec git daemon --export-all --base-path=/srv
---
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata: {name: git}
spec:
  entrypoint: main
  nodeSelector: {kubernetes.io/hostname: d1}
  arguments:
    parameters: [{name: revision, value: side}]
    artifacts: [{name: branch, git: {repo: "git://git/lab", revision: "{{workflow.parameters.revision}}"}}]
  templates:
    - name: main
      securityContext: {runAsUser: 1000}
      inputs:
        artifacts:
          - {name: branch, path: /in/branch}
          - {name: whole, path: /src, git: {repo: "git://git/lab", depth: 1}}
          - {name: single, path: /in/single, subPath: file, git: {repo: "git://git/lab", singleBranch: true, branch: side}}
          - name: pulled
            path: /in/pulled
            git: {repo: "git://git/lab", fetch: ["refs/pull/*:refs/remotes/pull/*"], revision: pull/1/head}
          - name: private
            path: /in/private
            git:
              repo: http://git:8080/lab/.git
              revision: v1
              usernameSecret: {name: git, key: user}
              passwordSecret: {name: git, key: password}
      script:
        image: buildpack-deps:bookworm-scm
        workingDir: /src
        command: [sh, -e]
        source: |
          git -C /in/branch diff --exit-code
          echo cloned $(git log --format=%s; cat sub/file /in/branch/file /in/single /in/pulled/file /in/private/file)
