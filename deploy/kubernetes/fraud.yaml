apiVersion: apps/v1
kind: Deployment
metadata: {name: fraud}
spec:
  replicas: 1
  selector: {matchLabels: {app: fraud}}
  template:
    metadata: {labels: {app: fraud}}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext: {runAsNonRoot: true, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
      initContainers:
        - name: install
          image: kibubu-fraud
          args: &install [kibubu, host, install, "/bundles/fraud.tar", --root, /config]
          volumeMounts: &bundles [{name: bundles, mountPath: /bundles, readOnly: true}, {name: config, mountPath: /config}]
          securityContext: &confined {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
      containers:
        - name: fraud
          image: kibubu-fraud
          command: [python, -m, fraud.serve, --config, /etc/kibubu/fraud/config.toml]
          ports: [{name: grpc, containerPort: 7141}, {name: metrics, containerPort: 7143}]
          startupProbe: {tcpSocket: {port: grpc}, failureThreshold: 30}
          livenessProbe: {httpGet: {port: metrics, path: /metrics}, timeoutSeconds: 10, failureThreshold: 6}
          readinessProbe: {tcpSocket: {port: grpc}}
          resources: {requests: {cpu: "1", memory: 512Mi}}
          securityContext: *confined
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: data, mountPath: /var/lib/kibubu}
            - {name: tmp, mountPath: /tmp}
        - name: renew  # installs the secret each minute, so new certificates and keys need no restart
          image: kibubu-fraud
          command: [sh, -c, 'trap "exit 0" TERM; while sleep 60 & wait; do "$@" > /dev/null; done', renew]
          args: *install
          volumeMounts: *bundles
          resources: {requests: {cpu: 20m, memory: 96Mi}}
          securityContext: *confined
      volumes:
        - {name: bundles, secret: {secretName: fraud}}
        - {name: config, emptyDir: {medium: Memory}}
        - {name: tmp, emptyDir: {}}
        - {name: data, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata: {name: fraud}
spec:
  selector: {app: fraud}
  ports: [{name: grpc, port: 7141}, {name: metrics, port: 7143}]
