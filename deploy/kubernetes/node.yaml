# Generated from deploy/chart by `python -m tests.install.deploy.chart`.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: node}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: node}
---
apiVersion: v1
kind: Service
metadata: {name: nodes}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: node}
  ports:
  - {name: metrics, port: 7113}
---
apiVersion: v1
kind: Service
metadata: {name: node-0}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: node-0}
  ports:
  - {name: api, port: 7111}
  - {name: metrics, port: 7113}
  - {name: peer, port: 7112}
---
apiVersion: v1
kind: Service
metadata: {name: node-1}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: node-1}
  ports:
  - {name: api, port: 7111}
  - {name: metrics, port: 7113}
  - {name: peer, port: 7112}
---
apiVersion: v1
kind: Service
metadata: {name: node-2}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: node-2}
  ports:
  - {name: api, port: 7111}
  - {name: metrics, port: 7113}
  - {name: peer, port: 7112}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: node}
spec:
  replicas: 3
  serviceName: nodes
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app: node}
  template:
    metadata:
      labels: {app: node, app.kubernetes.io/part-of: kibubu}
    spec:
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app: node}
        matchLabelKeys: [pod-template-hash]
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {app: node}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      initContainers:
      - name: install
        image: kibubu-node:0.4.0
        args: [kibubu, host, install, /bundles/node.tar, --root, /config]
        env:
        - name: POD
          valueFrom:
            fieldRef: {fieldPath: metadata.name}
        volumeMounts:
        - {name: bundles, mountPath: /bundles/node.tar, subPathExpr: $(POD).tar, readOnly: true}
        - {name: config, mountPath: /config}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
      containers:
      - name: node
        image: kibubu-node:0.4.0
        command: [python, -m, node, --config, /etc/kibubu/node/config.toml]
        ports:
        - {name: api, containerPort: 7111}
        - {name: metrics, containerPort: 7113}
        - {name: peer, containerPort: 7112}
        resources:
          requests: {cpu: '2', memory: 2Gi}
        livenessProbe:
          failureThreshold: 6
          httpGet: {path: /metrics, port: metrics}
          timeoutSeconds: 10
        readinessProbe:
          exec:
            command: [python, -m, cluster.host.ready]
          timeoutSeconds: 10
        startupProbe:
          failureThreshold: 180
          tcpSocket: {port: metrics}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
        volumeMounts:
        - {name: config, mountPath: /config, readOnly: true}
        - {name: data, mountPath: /var/lib/kibubu}
        - {name: tmp, mountPath: /tmp}
      volumes:
      - name: bundles
        secret: {secretName: node, defaultMode: 288}
      - name: config
        emptyDir: {medium: Memory}
      - name: tmp
        emptyDir: {}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 100Gi}
