apiVersion: apps/v1
kind: Deployment
metadata: {name: edge}
spec:
  replicas: 2
  selector: {matchLabels: {app: edge}}
  template:
    metadata: {labels: {app: edge}}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext: {runAsNonRoot: true, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
        - {topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: edge}}}
      initContainers:
        - name: install
          image: kibubu-edge
          args: &install [kibubu, host, install, "/bundles/edge.tar", --root, /config]
          volumeMounts: &bundles [{name: bundles, mountPath: /bundles, readOnly: true}, {name: config, mountPath: /config}]
          securityContext: &confined {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
      containers:
        - name: edge
          image: kibubu-edge
          command: [python, -m, ussd_edge, --config, /etc/kibubu/edge/config.toml]
          ports: [{name: http, containerPort: 7151}, {name: metrics, containerPort: 7153}]
          livenessProbe: {httpGet: {port: http, path: /livez}, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {port: http, path: /healthz}, timeoutSeconds: 5}
          lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}  # lets the service stop routing to it
          resources: {requests: {cpu: "1", memory: 256Mi}}
          securityContext: *confined
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: data, mountPath: /var/lib/kibubu}
            - {name: tmp, mountPath: /tmp}
        - name: renew  # installs the secret each minute, so new certificates and keys need no restart
          image: kibubu-edge
          command: [sh, -c, 'trap "exit 0" TERM; while sleep 60 & wait; do "$@" > /dev/null; done', renew]
          args: *install
          volumeMounts: *bundles
          resources: {requests: {cpu: 20m, memory: 96Mi}}
          securityContext: *confined
      volumes:
        - {name: bundles, secret: {secretName: edge}}
        - {name: config, emptyDir: {medium: Memory}}
        - {name: tmp, emptyDir: {}}
        - {name: data, emptyDir: {}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: edge}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: edge}}
---
apiVersion: v1
kind: Service
metadata: {name: edge}
spec:
  selector: {app: edge}
  ports: [{name: http, port: 7151}, {name: metrics, port: 7153}]
