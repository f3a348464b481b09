# Generated from deploy/chart by `python -m tests.install.deploy.chart`.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: edge}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: edge}
---
apiVersion: v1
kind: Service
metadata: {name: edge}
spec:
  selector: {app: edge}
  ports:
  - {name: http, port: 7151}
  - {name: metrics, port: 7153}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: edge}
spec:
  replicas: 1
  selector:
    matchLabels: {app: edge}
  template:
    metadata:
      labels: {app: edge, app.kubernetes.io/part-of: kibubu}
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
          matchLabels: {app: edge}
        matchLabelKeys: [pod-template-hash]
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: edge}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      initContainers:
      - name: install
        args: [kibubu, host, install, /bundles/edge.tar, --root, /config]
        image: kibubu-edge:0.4.0
        volumeMounts:
        - {name: bundles, mountPath: /bundles, readOnly: true}
        - {name: config, mountPath: /config}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
      containers:
      - name: edge
        image: kibubu-edge:0.4.0
        command: [python, -m, ussd_edge, --config, /etc/kibubu/edge/config.toml]
        ports:
        - {name: http, containerPort: 7151}
        - {name: metrics, containerPort: 7153}
        resources:
          requests: {cpu: '1', memory: 256Mi}
        livenessProbe:
          failureThreshold: 6
          httpGet: {path: /livez, port: http}
          timeoutSeconds: 5
        readinessProbe:
          httpGet: {path: /livez, port: http}
          timeoutSeconds: 5
        startupProbe:
          failureThreshold: 150
          httpGet: {path: /livez, port: http}
          periodSeconds: 2
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
        volumeMounts:
        - {name: config, mountPath: /config, readOnly: true}
        - {name: data, mountPath: /var/lib/kibubu}
        - {name: tmp, mountPath: /tmp}
        lifecycle:
          preStop:
            exec:
              command: [sleep, '5']
      - name: renew
        command: [sh, -c, trap "exit 0" TERM; while sleep 60 & wait; do "$@" > /dev/null; done, renew]
        args: [kibubu, host, install, /bundles/edge.tar, --root, /config]
        resources:
          requests: {cpu: 20m, memory: 96Mi}
        image: kibubu-edge:0.4.0
        volumeMounts:
        - {name: bundles, mountPath: /bundles, readOnly: true}
        - {name: config, mountPath: /config}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
      volumes:
      - name: bundles
        secret: {secretName: edge, defaultMode: 288}
      - name: config
        emptyDir: {medium: Memory}
      - name: tmp
        emptyDir: {}
      - name: data
        emptyDir: {}
