# Generated from deploy/chart by `python -m tests.install.deploy.chart`.
apiVersion: apps/v1
kind: Deployment
metadata: {name: desk}
spec:
  replicas: 0
  selector:
    matchLabels: {app: desk}
  template:
    metadata:
      labels: {app: desk, app.kubernetes.io/part-of: kibubu}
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
          matchLabels: {app: desk}
        matchLabelKeys: [pod-template-hash]
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: desk}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
      - name: desk
        image: kibubu-node:0.4.0
        command: [sleep, infinity]
        workingDir: /tmp
        env:
        - {name: KIBUBU_CLUSTER, value: /tmp/cluster.toml}
        volumeMounts:
        - {name: tmp, mountPath: /tmp}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
      volumes:
      - name: tmp
        emptyDir: {medium: Memory}
