# A service with one active pod, and the agent as a sidecar. See README.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: payments
data:
  # The agent acts as a witness: it reports when the service's process exits, so that another pod
  # takes over at once instead of after the lease.
  agent.toml: |
    [member]
    endpoints = [
      "coord-0.coord.coord.svc.cluster.local:7101",
      "coord-1.coord.coord.svc.cluster.local:7101",
      "coord-2.coord.coord.svc.cluster.local:7101",
    ]

    [agent]
    state = "/run/coord"

    [witness]
    socket = "/run/coord/agent.sock"
  # Your service. The SDK finds the nodes and the agent through environment variables.
  service.py: |
    import os
    import time

    import coord.sync

    with coord.sync.Member("payments", os.environ["POD_NAME"]) as member:
        last_term = -1
        while True:
            if (term := member.term()) != last_term:
                print(f"term {term}: working" if term else "standing by", flush=True)
                last_term = term
            time.sleep(0.05)
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: payments
spec:
  replicas: 2
  selector:
    matchLabels:
      app: payments
  template:
    metadata:
      labels:
        app: payments
        coord: member
    spec:
      # The agent has to see the service's process to detect its exit.
      shareProcessNamespace: true
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app: payments
      securityContext:
        runAsNonRoot: true
        # The agent serves processes of its own user.
        runAsUser: 900
        runAsGroup: 900
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: agent
          # This makes the init container a sidecar, which starts before the service and outlives it.
          restartPolicy: Always
          image: coord
          imagePullPolicy: IfNotPresent
          command: [coord-agent, --config, /etc/payments/agent.toml]
          startupProbe:
            exec:
              command: [test, -S, /run/coord/agent.sock]
            periodSeconds: 1
            failureThreshold: 60
          resources:
            requests: {cpu: 20m, memory: 64Mi}
            limits: {memory: 128Mi}
          securityContext: &locked
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts: &mounts
            - {name: run, mountPath: /run/coord}
            - {name: payments, mountPath: /etc/payments}
      containers:
        - name: service
          image: coord
          imagePullPolicy: IfNotPresent
          command: [python, /etc/payments/service.py]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: COORD_ENDPOINTS
              value: coord-0.coord.coord.svc.cluster.local:7101,coord-1.coord.coord.svc.cluster.local:7101,coord-2.coord.coord.svc.cluster.local:7101
            - name: COORD_WITNESS
              value: /run/coord/agent.sock
          resources:
            requests: {cpu: 20m, memory: 64Mi}
          securityContext: *locked
          volumeMounts: *mounts
      volumes:
        - name: run
          emptyDir:
            medium: Memory
        - name: payments
          configMap:
            name: payments
