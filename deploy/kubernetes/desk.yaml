# A pod for running `kibubu` inside the cluster's network. Start it only when needed. It keeps keys in memory.
apiVersion: apps/v1
kind: Deployment
metadata: {name: desk}
spec:
  replicas: 0
  selector: {matchLabels: {app: desk}}
  template:
    metadata: {labels: {app: desk}}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 1
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: desk
          image: kibubu-node
          command: [sleep, infinity]
          workingDir: /tmp
          env: [{name: KIBUBU_CLUSTER, value: /tmp/cluster.toml}]
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes: [{name: tmp, emptyDir: {medium: Memory}}]
