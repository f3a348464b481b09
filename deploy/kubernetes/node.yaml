# A pod never initialises a cluster. With an empty disk it does not vote until it has copied the ledger from the others.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: node}
spec:
  replicas: 3  # must equal the number of nodes in the plan
  serviceName: nodes
  podManagementPolicy: Parallel  # no pod is ready until a majority runs; updates are still rolling
  minReadySeconds: 10
  selector: {matchLabels: {app: node}}
  template:
    metadata: {labels: {app: node}}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext: {runAsNonRoot: true, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: node}}}
      initContainers:
        - name: install
          image: kibubu-node
          args: &install [kibubu, host, install, "/bundles/$(POD).tar", --root, /config]
          env: &pod [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
          volumeMounts: &bundles [{name: bundles, mountPath: /bundles, readOnly: true}, {name: config, mountPath: /config}]
          securityContext: &confined {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
      containers:
        - name: node
          image: kibubu-node
          command: [python, -m, node, --config, /etc/kibubu/node/config.toml]
          ports: [{name: api, containerPort: 7111}, {name: peer, containerPort: 7112}, {name: metrics, containerPort: 7113}]
          startupProbe: {tcpSocket: {port: metrics}, failureThreshold: 180}  # allows time to compile and open the ledger
          livenessProbe: {httpGet: {port: metrics, path: /metrics}, timeoutSeconds: 10, failureThreshold: 6}
          readinessProbe: {exec: {command: [python, -m, cluster.host.ready]}, timeoutSeconds: 10}
          resources: {requests: {cpu: "2", memory: 2Gi}}
          securityContext: *confined
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: data, mountPath: /var/lib/kibubu}
            - {name: tmp, mountPath: /tmp}
        - name: renew  # installs the secret each minute, so new certificates and keys need no restart
          image: kibubu-node
          command: [sh, -c, 'trap "exit 0" TERM; while sleep 60 & wait; do "$@" > /dev/null; done', renew]
          args: *install
          env: *pod
          volumeMounts: *bundles
          resources: {requests: {cpu: 20m, memory: 96Mi}}
          securityContext: *confined
      volumes:
        - {name: bundles, secret: {secretName: node}}
        - {name: config, emptyDir: {medium: Memory}}
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Gi}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: node}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: node}}
---
apiVersion: v1
kind: Service
metadata: {name: nodes}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: node}
  ports: [{name: metrics, port: 7113}]
---
# A service for each node keeps its address when its pod is replaced, so no caller waits for DNS.
apiVersion: v1
kind: Service
metadata: {name: node-0}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: node-0}
  ports: [{name: api, port: 7111}, {name: peer, port: 7112}, {name: metrics, port: 7113}]
---
apiVersion: v1
kind: Service
metadata: {name: node-1}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: node-1}
  ports: [{name: api, port: 7111}, {name: peer, port: 7112}, {name: metrics, port: 7113}]
---
apiVersion: v1
kind: Service
metadata: {name: node-2}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: node-2}
  ports: [{name: api, port: 7111}, {name: peer, port: 7112}, {name: metrics, port: 7113}]
