# Three coord nodes, each with its own disk. See README.md.
apiVersion: v1
kind: Namespace
metadata:
  name: coord
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: cluster
  namespace: coord
data:
  cluster.toml: |
    [cluster]
    name = "kubernetes"

    # `listen` includes the pod's loopback address, to which `kubectl port-forward` connects.
    [[node]]
    name = "coord-0"
    peer = "coord-0.coord.coord.svc.cluster.local:7001"
    api = "coord-0.coord.coord.svc.cluster.local:7101"
    http = "coord-0.coord.coord.svc.cluster.local:7201"
    listen = "*"

    [[node]]
    name = "coord-1"
    peer = "coord-1.coord.coord.svc.cluster.local:7001"
    api = "coord-1.coord.coord.svc.cluster.local:7101"
    http = "coord-1.coord.coord.svc.cluster.local:7201"
    listen = "*"

    [[node]]
    name = "coord-2"
    peer = "coord-2.coord.coord.svc.cluster.local:7001"
    api = "coord-2.coord.coord.svc.cluster.local:7101"
    http = "coord-2.coord.coord.svc.cluster.local:7201"
    listen = "*"

    [storage]
    dir = "/var/lib/coord"

    [security]
    # Plain text. The NetworkPolicy below restricts access to the nodes. If your network does not
    # enforce it, or traffic can be intercepted, use certificates (docs/how-to/security.md).
    insecure = "really"
    # Otherwise whoever reads the metrics could also move primaries, through the dashboard.
    http_read_only = true

    [[group]]
    name = "payments"
---
apiVersion: v1
kind: Service
metadata:
  name: coord
  namespace: coord
spec:
  clusterIP: None
  # Nodes have to find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    app: coord
  ports:
    - {name: peer, port: 7001}
    - {name: api, port: 7101}
    - {name: http, port: 7201}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coord
  namespace: coord
spec:
  # Two of three are a majority.
  maxUnavailable: 1
  selector:
    matchLabels:
      app: coord
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: coord
  namespace: coord
spec:
  podSelector:
    matchLabels:
      app: coord
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app: coord
    # Without certificates, whoever reaches 7101 is an admin. Give this label only to members, and
    # narrow the namespaceSelector to their namespaces if others can create pods.
    - from:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              coord: member
      ports:
        - {port: 7101}
        - {port: 7201}
    # Prometheus. Change the namespace and the label to those of your installation.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
          podSelector:
            matchLabels:
              app.kubernetes.io/name: prometheus
      ports:
        - {port: 7201}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coord
  namespace: coord
spec:
  serviceName: coord
  replicas: 3
  # The first start waits until all three nodes are connected.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: coord
  template:
    metadata:
      labels:
        app: coord
    spec:
      affinity:
        podAntiAffinity:
          # Two nodes on one machine would fail together.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app: coord
      securityContext:
        runAsNonRoot: true
        runAsUser: 900
        runAsGroup: 900
        fsGroup: 900
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 15
      containers:
        - name: coordd
          image: coord
          imagePullPolicy: IfNotPresent
          args: [--config, /etc/coord/cluster.toml, --node, $(POD_NAME)]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: COORD_CONFIG
              value: /etc/coord/cluster.toml
          ports:
            - {name: peer, containerPort: 7001}
            - {name: api, containerPort: 7101}
            - {name: http, containerPort: 7201}
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/coord}
            - {name: cluster, mountPath: /etc/coord}
      volumes:
        - name: cluster
          configMap:
            name: cluster
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            # A node warns, and CoordDiskNearlyFull fires, with less than about 1 GiB free.
            storage: 5Gi
