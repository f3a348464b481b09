# Generated from deploy/chart by `python -m tests.install.deploy.chart`.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: fraud}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: fraud}
---
apiVersion: v1
kind: Service
metadata: {name: fraud}
spec:
  selector: {app: fraud}
  ports:
  - {name: grpc, port: 7141}
  - {name: metrics, port: 7143}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: fraud}
spec:
  replicas: 2
  selector:
    matchLabels: {app: fraud}
  template:
    metadata:
      labels: {app: fraud, app.kubernetes.io/part-of: kibubu}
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
          matchLabels: {app: fraud}
        matchLabelKeys: [pod-template-hash]
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: fraud}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      initContainers:
      - name: install
        args: [kibubu, host, install, /bundles/fraud.tar, --root, /config]
        image: kibubu-fraud:0.4.0
        volumeMounts:
        - {name: bundles, mountPath: /bundles, readOnly: true}
        - {name: config, mountPath: /config}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
      containers:
      - name: fraud
        image: kibubu-fraud:0.4.0
        command: [python, -m, fraud.serve, --config, /etc/kibubu/fraud/config.toml]
        ports:
        - {name: grpc, containerPort: 7141}
        - {name: metrics, containerPort: 7143}
        resources:
          requests: {cpu: '1', memory: 512Mi}
        livenessProbe:
          failureThreshold: 6
          httpGet: {path: /metrics, port: metrics}
          timeoutSeconds: 10
        readinessProbe:
          tcpSocket: {port: grpc}
        startupProbe:
          failureThreshold: 60
          tcpSocket: {port: grpc}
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
        args: [kibubu, host, install, /bundles/fraud.tar, --root, /config]
        resources:
          requests: {cpu: 20m, memory: 96Mi}
        image: kibubu-fraud:0.4.0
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
        secret: {secretName: fraud, defaultMode: 288}
      - name: config
        emptyDir: {medium: Memory}
      - name: tmp
        emptyDir: {}
      - name: data
        emptyDir: {}
