# A Dask scheduler, three workers and a Job that uses them. All find the scheduler by its Service's name.
apiVersion: v1
kind: Service
metadata:
  name: scheduler
spec:
  selector: {app: dask-scheduler}
  ports: [{port: 8786}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dask-scheduler
spec:
  selector:
    matchLabels: {app: dask-scheduler}
  template:
    metadata:
      labels: {app: dask-scheduler}
    spec:
      containers:
        - name: scheduler
          image: gaggle-dask:1
          command: [python3, -m, distributed.cli.dask_scheduler, --no-dashboard]
          readinessProbe:
            tcpSocket: {port: 8786}
            periodSeconds: 1
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dask-worker
spec:
  replicas: 3
  selector:
    matchLabels: {app: dask-worker}
  template:
    metadata:
      labels: {app: dask-worker}
    spec:
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app: dask-worker}
      containers:
        - name: worker
          image: gaggle-dask:1
          command: [python3, -m, distributed.cli.dask_worker, "scheduler:8786", --nthreads=1, --no-nanny, --no-dashboard]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: dask-sum
spec:
  template:
    spec:
      restartPolicy: OnFailure
      containers:
        - name: client
          image: gaggle-dask:1
          command: [python3, -c]
          args:
            - |
              from distributed import Client, wait

              client = Client("scheduler:8786", timeout=60)
              client.wait_for_workers(3)
              squares = client.map(lambda start: sum(n * n for n in range(start, start + 10)), range(0, 1000, 10))
              wait(squares)
              workers = {worker for holders in client.who_has(squares).values() for worker in holders}
              print("sum", client.submit(sum, squares).result(), "from", len(workers), "workers")
